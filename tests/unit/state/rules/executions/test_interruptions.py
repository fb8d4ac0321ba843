"""A lease that a stopping worker releases in order is no failure."""

from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import MAX_LOST_LEASES
from raftsched.model.retry import SHUTDOWN_CLASS
from raftsched.state.queries.executions import attempts_of, get_execution
from raftsched.state.queries.failing import failing_jobs
from raftsched.state.results import Acknowledged, Done, KeyClaimed
from raftsched.store.executions.attempt_rows import MAX_ATTEMPTS
from tests.unit.state.support.machines import DEAD_LETTER, MINUTE_MS, SUCCEEDED, Node

LONG_MS = 80_000_000


def end(node: Node, token: int, **fields: Any) -> list[int]:
    failure = command_pb2.FailedExecution(token=token, execution=1, started_ms=5, ended_ms=6, **fields)
    return list(node.want(Acknowledged, command_pb2.Fail(failures=[failure])).stale)


def deploy(node: Node, session: int, token: int) -> int:
    """Interrupts the attempt, leases it again a minute later, and returns the new token."""
    assert end(node, token, snooze=True, retry_after_ms=1, error="stopped", error_classes=[SHUTDOWN_CLASS]) == []
    node.advance(MINUTE_MS)
    node.fire()
    node.tick()
    leased = node.lease(session)
    assert list(leased.executions) == [1]
    return leased.token


def second_attempt(node: Node, session: int, **settings: Any) -> int:
    end(node, node.run(session, max_attempts=5, **settings).token, error="no route", error_classes=["OSError"])
    node.do(command_pb2.RetryNow(execution=1))
    return node.lease(session).token


def test_a_job_with_the_strictest_limits_outlives_many_deployments(node: Node) -> None:
    session = node.open_session(ttl_ms=LONG_MS)
    token = node.run(session, max_attempts=1, max_elapsed_ms=1_000, start_deadline_ms=1_000).token
    for _ in range(MAX_LOST_LEASES + 1):
        token = deploy(node, session, token)
    assert not failing_jobs(node.machine.view(), node.now_ms).jobs
    node.ack(token, [1])
    row = node.execution(1)
    assert (row.status, row.attempt, row.failures, row.lost_leases, row.error) == (SUCCEEDED, 1, 0, 0, "")


def test_a_retry_that_began_in_time_continues_past_max_elapsed(node: Node) -> None:
    session = node.open_session(ttl_ms=LONG_MS)
    token = second_attempt(node, session, max_elapsed_ms=5_000)
    token = deploy(node, session, deploy(node, session, token))
    node.fail(token, [1])
    assert node.state_of(1) == DEAD_LETTER
    assert "max_elapsed" in node.execution(1).error


def test_deployments_do_not_push_a_failure_out_of_the_history(node: Node) -> None:
    session = node.open_session(ttl_ms=LONG_MS)
    token = second_attempt(node, session)
    for _ in range(2 * MAX_ATTEMPTS):
        token = deploy(node, session, token)
    record = get_execution(node.machine.view(), 1)
    assert record is not None
    classes = [one.error_class for one in attempts_of(node.machine.view(), record)]
    assert classes == ["OSError", *[SHUTDOWN_CLASS] * (MAX_ATTEMPTS - 1), ""]


def test_the_next_lease_can_claim_and_complete_the_dedup_key(node: Node) -> None:
    session = node.open_session(ttl_ms=LONG_MS)
    token = node.run(session).token
    claim = command_pb2.ClaimKey(namespace="default", key="k", execution=1, token=token, keep_ms=LONG_MS)
    node.want(KeyClaimed, claim)
    claim.token = deploy(node, session, token)
    node.want(KeyClaimed, claim)
    node.want(Done, command_pb2.CompleteKey(namespace="default", key="k", token=claim.token))
