"""The layouts of the ready queue, and of queues' pauses, history and limits, and of workers' handlers."""
