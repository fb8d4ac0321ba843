"""The rows of ready executions, paused queues, limits and workers' handlers."""
