"""An execution that runs out of attempts becomes a dead letter. Repeated requests to replay it replay it only once."""

import uuid
from pathlib import Path

import grpc
import pytest

from raftsched.v1 import execution_pb2, job_pb2
from tests.cluster.api import error_of
from tests.cluster.harness import Cluster, Machine
from tests.cluster.ledger import timestamp
from tests.cluster.processes import now_ms
from tests.cluster.raw_worker import RawWorker
from tests.waiting import until


def failing_job(max_attempts: int) -> job_pb2.Job:
    job = job_pb2.Job(handler="failing", queue=f"dead-{uuid.uuid4().hex[:8]}", run_at=timestamp(now_ms()))
    job.namespace = f"n-{uuid.uuid4().hex[:8]}"
    job.retry.max_attempts = max_attempts
    job.retry.initial_backoff.FromMilliseconds(100)
    return job


def dead_letters(cluster: Cluster, namespace: str) -> list[execution_pb2.DeadLetter]:
    request = execution_pb2.ListDeadLettersRequest(namespace=namespace, read=job_pb2.ReadOptions(linearizable=True))
    return list(cluster.api.call(lambda n: n.executions.ListDeadLetters(request, timeout=10)).dead_letters)


def test_attempts_that_ran_out_end_among_the_dead_letters_and_a_replay_runs_once(shared_cluster: Cluster) -> None:
    job = failing_job(max_attempts=3)
    job_id = shared_cluster.api.create(job).job.id
    with RawWorker(shared_cluster.node(1)) as worker:
        worker.hello("failing", job.queue)
        worker.credit(10)
        tokens = []
        for attempt in (1, 2, 3):
            lease = worker.lease()
            assert list(lease.attempts or [1]) == [attempt]
            assert not worker.fail(lease.token, lease.execution_ids[0], f"attempt {attempt} failed").stale_execution_ids
            tokens.append(lease.token)
        assert tokens == sorted(set(tokens))
        (dead_letter,) = dead_letters(shared_cluster, job.namespace)
        assert (dead_letter.execution.job_id, dead_letter.execution.attempt) == (job_id, 3)
        assert dead_letter.execution.error == "attempt 3 failed"

        # The replay is requested on every node at once, with different request ids.
        replays = [
            node.executions.ReplayDeadLetters.future(
                execution_pb2.ReplayDeadLettersRequest(
                    execution_ids=[dead_letter.execution.id], request_id=uuid.uuid4().hex
                ),
                timeout=15,
            )
            for node in shared_cluster.api.nodes
        ]
        (replayed,) = {tuple(replay.result().new_execution_ids) for replay in replays}
        lease = worker.lease()
        assert tuple(lease.execution_ids) == replayed
        assert not worker.ack(lease.token, *lease.execution_ids).stale_execution_ids

    executions = shared_cluster.api.executions(job_id)
    assert [execution.state for execution in executions] == [
        execution_pb2.EXECUTION_STATE_DEAD_LETTER,
        execution_pb2.EXECUTION_STATE_SUCCEEDED,
    ]
    assert (executions[0].replayed_as,) == replayed
    assert executions[0].scheduled_for == executions[1].scheduled_for
    assert not dead_letters(shared_cluster, job.namespace)


def test_a_node_with_an_age_limit_discards_dead_letters(tmp_path: Path) -> None:
    machine = Machine(environment={"RAFTSCHED_RETENTION_DEAD_LETTER_MAX_AGE": "1s"})
    with Cluster(tmp_path / "cluster", nodes=1, machines={1: machine}).running() as cluster:
        job = failing_job(max_attempts=1)
        job_id = cluster.api.create(job).job.id
        with RawWorker(cluster.node(1)) as worker:
            worker.hello("failing", job.queue)
            worker.credit(1)
            lease = worker.lease()
            worker.fail(lease.token, lease.execution_ids[0], "failed")
        until(lambda: cluster.api.executions(job_id)[0].discarded, "the dead letter is discarded")
        assert not dead_letters(cluster, job.namespace)


def test_only_dead_letters_can_be_replayed(shared_cluster: Cluster) -> None:
    job = failing_job(max_attempts=1)
    job_id = shared_cluster.api.create(job).job.id
    (execution,) = until(lambda: shared_cluster.api.executions(job_id), "it has fired")
    request = execution_pb2.ReplayDeadLettersRequest(execution_ids=[execution.id])
    with pytest.raises(grpc.RpcError) as refused:
        shared_cluster.node(1).executions.ReplayDeadLetters(request, timeout=10)
    assert error_of(refused.value)[:2] == (grpc.StatusCode.FAILED_PRECONDITION, "NOT_DEAD_LETTER")
