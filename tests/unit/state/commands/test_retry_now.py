"""RetryNow ends a backoff or a snooze, and changes nothing else."""

import pytest

from raftsched.dispatch.worker_messages import fail_commands
from raftsched.internal.v1.command_pb2 import Fail, RetryNow, TriggerJob
from raftsched.model.errors import ExecutionNotFound, JobNotFound, NoRetryWaiting
from raftsched.model.transitions import ExecutionState
from raftsched.state.results import Retried
from raftsched.v1 import worker_pb2
from tests.unit.state.support.machines import Node

HOUR_MS = 3_600_000
SLOW = {"max_attempts": 3, "initial_backoff_ms": HOUR_MS, "max_backoff_ms": HOUR_MS}


def retry(node: Node, **fields: object) -> list[int]:
    executions = list(node.want(Retried, RetryNow(**fields)).executions)  # type: ignore[arg-type]
    node.check()
    return executions


@pytest.mark.parametrize("snooze", [False, True])
def test_the_same_occurrence_runs_at_once_and_not_again_after_its_backoff(node: Node, snooze: bool) -> None:
    session = node.open_session(ttl_ms=2 * HOUR_MS)
    first = node.run(session, 1, **SLOW)
    node.do(Fail(failures=[{"token": first.token, "execution": 1, "snooze": snooze, "retry_after_ms": HOUR_MS}]))
    assert retry(node, execution=1) == [1]
    second = node.lease(session)
    assert (second.executions, second.scheduled_for_ms) == (first.executions, first.scheduled_for_ms)
    assert list(second.attempts) == [1 if snooze else 2]
    node.ack(second.token, [1])
    node.advance(HOUR_MS)
    node.fire()
    assert not node.lease(session).executions


def test_other_executions_that_failed_together_keep_waiting(node: Node) -> None:
    session = node.open_session(ttl_ms=2 * HOUR_MS)
    leased = node.run(session, 5, **SLOW)
    failures = [worker_pb2.Failure(token=leased.token, execution_id=one, error="no") for one in leased.executions]
    ((command, _),) = fail_commands(worker_pb2.Fail(failures=failures))
    node.do(command.fail)
    assert retry(node, job=3) == [3]
    assert list(node.lease(session).executions) == [3]
    node.advance(HOUR_MS)
    node.fire()
    assert list(node.lease(session).executions) == [1, 2, 4, 5]


def test_a_job_has_all_its_waiting_executions_retried(node: Node) -> None:
    session = node.open_session()
    first = node.run(session, 1, **SLOW)
    node.batch(TriggerJob(job=1, ignore_overlap=True), TriggerJob(job=1, ignore_overlap=True))
    others = node.lease(session)
    node.fail(first.token, [1])
    node.fail(others.token, [3])
    assert retry(node, job=1) == [1, 3]
    assert node.state_of(2) == ExecutionState.LEASED


def test_a_repeated_request_gets_its_first_result_and_leaves_the_next_backoff_alone(node: Node) -> None:
    session = node.open_session()
    node.fail(node.run(session, 1, **SLOW).token, [1])
    assert retry(node, job=1, key="k") == [1]
    node.fail(node.lease(session).token, [1])
    assert retry(node, job=1, key="k") == [1]
    assert node.state_of(1) == ExecutionState.FAILED
    assert retry(node, job=1, key="other") == [1]
    assert node.state_of(1) == ExecutionState.PENDING


def test_refusals_say_why_and_name_the_alternative(node: Node) -> None:
    leased = node.run(node.open_session(), 1)
    assert "with a worker" in str(node.refused(NoRetryWaiting, RetryNow(execution=1)))
    node.fail(leased.token, [1], permanent=True)
    assert "replay" in str(node.refused(NoRetryWaiting, RetryNow(execution=1)))
    node.refused(NoRetryWaiting, RetryNow(job=1))
    node.refused(ExecutionNotFound, RetryNow(execution=2))
    node.refused(JobNotFound, RetryNow(job=2))
