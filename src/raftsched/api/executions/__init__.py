"""The gRPC services for executions: history, dead letters, worker streams, dedup keys and the change feed."""
