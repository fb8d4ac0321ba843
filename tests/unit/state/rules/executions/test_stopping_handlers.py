"""Limits and keys hold for handlers, and a run timeout only for a handler that is known to have run."""

from typing import Any

import pytest

from raftsched.dispatch.worker_messages import fail_command, fail_commands
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS, STOP_WAIT_MAX_MS
from raftsched.model.retry import RUN_TIMEOUT_CLASS
from raftsched.state.results import Leased, LimitStored
from raftsched.v1 import limit_pb2, worker_pb2
from tests.unit.state.support import remains
from tests.unit.state.support.job_keys import begin, by_key, drain, send, take
from tests.unit.state.support.machines import DEAD_LETTER, PENDING, QUEUE, RUNNING, Node

TIMED: dict[str, Any] = {"run_timeout_ms": 1_000, "max_attempts": 1, "tenant": "t"}
NAMES = {"QUEUE": QUEUE, "TENANT": "t", "HANDLER": "h"}


def limit(node: Node, scope: str = "HANDLER", concurrency: int = 1) -> None:
    number = limit_pb2.LimitScope.Value(f"LIMIT_SCOPE_{scope}")
    node.want(LimitStored, command_pb2.PutLimit(scope=number, name=NAMES[scope], concurrency=concurrency))


def report_timeout(node: Node, leased: Leased, *, still_runs: bool = True) -> None:
    """Reports it twice, once in each of the command's forms."""
    fail = worker_pb2.Fail()
    for execution in leased.executions:
        fail.failures.add(
            token=leased.token, execution_id=execution, error_class=RUN_TIMEOUT_CLASS, still_runs=still_runs
        )
    for command, _ in (*fail_commands(fail), fail_command(fail)):
        node.do(command.fail)


def end_lease(node: Node, leased: Leased, by: str) -> None:
    node.advance(1_500)
    node.confirm_running()
    if by == "cancel":
        node.do(by_key())
    elif by == "cluster":
        node.tick()
    report_timeout(node, leased)


@pytest.mark.parametrize("by", ["worker", "cluster", "cancel"])
@pytest.mark.parametrize("scope", NAMES)
def test_a_stopping_handler_fills_a_limit_also_after_its_job_is_gone(node: Node, scope: str, by: str) -> None:
    old = begin(node, **TIMED)
    end_lease(node, old, by)
    node.do(command_pb2.DeleteJob(job=1))
    node.tick()
    node.do(command_pb2.Sweep(limit=10_000))
    limit(node, scope)
    node.create(2, tenant="t")
    for _ in range(2):
        assert not take(node).executions
        node.machine.commit()
        node.reopen()
    node.release(old.token, old.executions)
    assert len(take(node).executions) == 1
    assert not remains.check(node.machine, deletes=True)


@pytest.mark.parametrize("by", ["worker", "cluster"])
@pytest.mark.parametrize("until", ["report", "bound"])
def test_a_timed_out_handler_keeps_both_keys(node: Node, by: str, until: str) -> None:
    exclusive: dict[str, Any] = {"concurrency_key": "c", "concurrency_limit": 1}
    old = begin(node, **TIMED, **exclusive)
    send(node, b"new", tenant=TIMED["tenant"])
    node.create(payloads=[b"other"], **exclusive)
    end_lease(node, old, by)
    node.advance(STOP_WAIT_MAX_MS - 1)
    node.renew(old.session, old.token)
    assert not drain(node)
    if until == "report":
        report_timeout(node, old, still_runs=False)
    else:
        node.advance(1)
        node.renew(old.session, old.token)
    assert sorted(take(node).payloads) == [b"new", b"other"]


@pytest.mark.parametrize("restarts", [False, True])
def test_stopping_handlers_count_in_their_tenants_share(node: Node, restarts: bool) -> None:
    limit(node, concurrency=4)
    node.create(2, **TIMED)
    slow = take(node)
    node.create(40, tenants=("t", "other"))
    for number in range(4):
        leased = take(node)
        assert [*leased.tenants] == ["other"] * 2
        node.advance(1_000)
        node.ack(leased.token, leased.executions)
        if number == 0:
            report_timeout(node, slow)
        elif restarts:
            node.machine.commit()
            node.reopen()
        node.check()
    node.release(slow.token, slow.executions)
    assert sorted(take(node).tenants) == ["other", "other", "t", "t"]


def test_each_attempt_of_an_execution_has_its_own_place(node: Node) -> None:
    limit(node, concurrency=2)
    node.create(max_attempts=9)
    attempts = []
    while (leased := take(node)).executions:
        report_timeout(node, leased)
        attempts.append(leased)
        node.advance(10_000)
    first, second = attempts
    # The first worker is restricted to its own leases, and the second one's release looks like a repeat.
    release = command_pb2.Release(blocks=[{"token": first.token, "executions": (1).to_bytes(8)}])
    node.do(command_pb2.Command(release=release, session=first.session))
    node.release(second.token, [1])
    assert not node.table("key_holders")
    assert list(take(node).attempts) == [3]


def test_a_timeout_frees_the_place_unless_the_worker_says_that_the_handler_still_runs(node: Node) -> None:
    limit(node)
    node.create(2, **TIMED)
    report_timeout(node, take(node), still_runs=False)
    assert take(node).executions


@pytest.mark.parametrize("is_alive", [False, True])
@pytest.mark.parametrize("max_attempts", [1, 3])
def test_a_lease_that_never_arrives_costs_no_attempt_and_no_time(node: Node, is_alive: bool, max_attempts: int) -> None:
    leased = node.run(node.open_session(), run_timeout_ms=1_000, max_elapsed_ms=2_000, max_attempts=max_attempts)
    for _ in range(5):
        node.advance(2_500)
        if is_alive:
            node.renew(leased.session)
        node.tick()
    node.advance(DAY_MS)
    assert list(take(node).attempts) == [1]


def test_an_attempt_whose_worker_dies_in_time_does_not_time_out(node: Node) -> None:
    node.run(node.open_session(), run_timeout_ms=2_000)
    node.confirm_running()
    for _ in range(2):
        node.advance(5_000)
        node.tick()
    assert (node.state_of(1), node.execution(1).failures) == (PENDING, 0)


@pytest.mark.parametrize(("start_ms", "timed_out_ms"), [(4_000, 5_000), (None, 11_000)])
def test_a_late_lease_gets_its_whole_run_timeout(node: Node, start_ms: int | None, timed_out_ms: int) -> None:
    leased = node.run(node.open_session(), **TIMED)
    for elapsed_ms in range(500, timed_out_ms + 1, 500):
        assert node.state_of(1) <= RUNNING
        node.advance(500)
        if elapsed_ms == start_ms:
            node.start(leased.token, [1], node.now_ms)
        node.renew(leased.session, leased.token)
        node.tick()
    assert node.state_of(1) == DEAD_LETTER
