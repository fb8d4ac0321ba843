"""Creates jobs on a real cluster, and reads their executions."""

import uuid

from raftsched.v1 import execution_pb2, job_pb2
from tests.cluster.harness import Cluster
from tests.cluster.ledger import timestamp
from tests.cluster.processes import now_ms


def queued_jobs(cluster: Cluster, count: int = 1, **fields: int) -> tuple[str, list[int]]:
    """Creates jobs that are due now, in a new queue that no worker serves yet. Returns the queue and the job ids."""
    queue = f"raw-{uuid.uuid4().hex[:8]}"
    job = job_pb2.Job(handler="raw", queue=queue, run_at=timestamp(now_ms()))
    if "run_timeout_ms" in fields:
        job.run_timeout.FromMilliseconds(fields["run_timeout_ms"])
    return queue, list(cluster.api.create_batch([job] * count))


def only_execution(cluster: Cluster, job_id: int) -> execution_pb2.Execution:
    (execution,) = cluster.api.executions(job_id)
    return execution


def state_of(cluster: Cluster, job_id: int) -> str:
    executions = cluster.api.executions(job_id)
    return (
        execution_pb2.ExecutionState.Name(executions[-1].state).removeprefix("EXECUTION_STATE_") if executions else ""
    )
