"""QueueService, which shows and pauses queues, and LimitService, which manages concurrency and rate limits."""
