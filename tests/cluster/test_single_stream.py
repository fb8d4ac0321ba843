"""A minimal worker with a single stream is enough: the nodes route cancels to it and enforce the result size."""

from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from raftsched.model.limits import RESULT_MAX_BYTES
from raftsched.v1 import execution_pb2, job_pb2, worker_pb2
from tests.cluster.api import error_of
from tests.cluster.harness import Cluster
from tests.cluster.job_steps import only_execution, queued_jobs, state_of
from tests.cluster.processes import now_ms
from tests.cluster.raw_worker import Message, RawWorker
from tests.waiting import until


def take(worker: RawWorker, queue: str) -> worker_pb2.LeaseBatch:
    worker.hello("single", queue)
    worker.credit(10)
    return worker.lease()


def reply_to_cancel(worker: RawWorker, *, begun: bool) -> None:
    question = worker.receive("cancel_execution").cancel_execution.question
    worker.send(Message(cancel_answer=worker_pb2.CancelAnswer(question=question, begun=begun)))


@pytest.mark.parametrize("node", [1, 2, 3])
@pytest.mark.parametrize("begun", [False, True])
def test_a_cancel_has_the_same_result_on_every_node(shared_cluster: Cluster, node: int, begun: bool) -> None:
    queue, (job_id,) = queued_jobs(shared_cluster)
    with RawWorker(shared_cluster.node(1)) as worker, ThreadPoolExecutor() as threads:
        take(worker, queue)
        cancel = threads.submit(shared_cluster.api.cancel, job_id, shared_cluster.node(node))
        reply_to_cancel(worker, begun=begun)
        if begun:
            assert error_of(cancel.exception())[1] == "JOB_RUNNING"
            assert "is running" in cancel.exception().details()
        else:
            assert cancel.result().state == job_pb2.JOB_STATE_CANCELLED


def test_a_cancel_finds_a_worker_that_has_moved_to_another_node(shared_cluster: Cluster) -> None:
    queue, _ = queued_jobs(shared_cluster)
    with RawWorker(shared_cluster.node(2)) as second, ThreadPoolExecutor() as threads:
        with RawWorker(shared_cluster.node(1)) as first:
            lease = take(first, queue)
            second.hello("single", queue, first.session)
        second.heartbeat(lease.token)
        request = execution_pb2.CancelExecutionRequest(id=lease.execution_ids[0])
        cancel = threads.submit(shared_cluster.node(3).executions.CancelExecution, request, timeout=30)
        reply_to_cancel(second, begun=False)
        assert cancel.result().execution.state == execution_pb2.EXECUTION_STATE_CANCELLED


def test_an_execution_that_was_dropped_too_late_for_its_cancel_is_leased_again(shared_cluster: Cluster) -> None:
    queue, (job_id,) = queued_jobs(shared_cluster)
    with RawWorker(shared_cluster.node(1)) as worker:
        lease = take(worker, queue)
        with pytest.raises(grpc.RpcError, match="did not report in time"):
            shared_cluster.api.cancel(job_id, shared_cluster.node(2))
        reply_to_cancel(worker, begun=False)
        assert worker.lease().execution_ids == lease.execution_ids


@pytest.mark.parametrize("sizes", [(RESULT_MAX_BYTES, RESULT_MAX_BYTES + 1, 0), (9 << 20,)])
def test_a_result_that_is_too_large_fails_only_its_own_execution(
    shared_cluster: Cluster, sizes: tuple[int, ...]
) -> None:
    queue, job_ids = queued_jobs(shared_cluster, len(sizes))
    until(lambda: all(state_of(shared_cluster, job_id) for job_id in job_ids), "all jobs to fire")
    with RawWorker(shared_cluster.node(1)) as worker:
        lease = take(worker, queue)
        times = [now_ms()] * len(sizes)
        completed = worker_pb2.Completed(
            token=lease.token, execution_ids=lease.execution_ids, started_ms=times, ended_ms=times
        )
        completed.results.extend(map(bytes, sizes))
        worker.send(Message(ack=worker_pb2.Ack(sequence=1, leases=[completed])))
        assert worker.receive("confirm").confirm == worker_pb2.Confirm(sequence=1)
        worker.heartbeat()
    for job_id, size in zip(lease.job_ids, sizes, strict=True):
        if size <= RESULT_MAX_BYTES:
            assert state_of(shared_cluster, job_id) == "SUCCEEDED"
        else:
            assert state_of(shared_cluster, job_id) == "DEAD_LETTER"
            assert f"returned {size:,} bytes" in str(only_execution(shared_cluster, job_id))
