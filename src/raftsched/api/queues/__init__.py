"""QueueService and LimitService: valid limits, and the answers about queues."""
