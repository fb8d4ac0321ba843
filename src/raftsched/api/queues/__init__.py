"""QueueService and LimitService."""
