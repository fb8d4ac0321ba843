"""The gRPC services for executions: history, dead letters, worker streams, deduplication and events."""
