"""The services about executions: histories, dead letters, workers' streams, dedup keys and the change feed."""
