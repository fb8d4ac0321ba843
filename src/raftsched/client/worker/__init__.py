"""The worker: leases executions over streams, runs their handlers and reports the results."""

from raftsched.client.worker.app import Worker, WorkerStats

__all__ = ["Worker", "WorkerStats"]
