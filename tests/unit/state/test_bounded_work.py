"""Each command does a bounded amount of work. Later commands do the rest, and nothing is lost."""

from collections import Counter
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands.run_timeouts import REPORT_GRACE_MS
from raftsched.state.results import Fired, Leased
from raftsched.state.rules import row_budget
from raftsched.state.rules.dependencies import upstreams
from raftsched.v1 import job_pb2, worker_pb2
from tests.unit.state.support.graphs import graph_command
from tests.unit.state.support.machines import (
    ALL_SHARDS,
    CANCELLED,
    FAILED,
    LEASED,
    MINUTE_MS,
    PENDING,
    SNOOZED,
    Node,
    ack_command,
)

BLOCK = 500
SMALL_BUDGET, SMALL_BLOCK = 300, 50
# A command may exceed its budget by one item. The largest item is a whole lease block, at three rows per execution.
SMALL_MAX_ROWS = SMALL_BUDGET + 3 * SMALL_BLOCK + 10
LEASED_COUNT = 500


@pytest.fixture
def small_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shrinks the row budget of a command, which is the default argument of `Budget`."""
    assert row_budget.Budget.__init__.__defaults__ == (row_budget.MAX_ROWS,)
    monkeypatch.setattr(row_budget.Budget.__init__, "__defaults__", (SMALL_BUDGET,))


def lease_many(
    node: Node, count: int = LEASED_COUNT, *, ttl_ms: int = 10_000, **settings: Any
) -> tuple[int, list[Leased]]:
    session = node.open_session(ttl_ms=ttl_ms)
    node.create(count, due_ms=node.now_ms, **settings)
    while getattr(node.fire(), "more", False):
        pass
    return session, [node.lease(session, SMALL_BLOCK) for _ in range(0, count, SMALL_BLOCK)]


def rows_written(node: Node, operation: Any) -> int:
    before = node.machine.dirty_ops
    node.do(operation)
    return node.machine.dirty_ops - before


def ticks_until_quiet(node: Node) -> list[int]:
    """Applies Tick until it has no work, and returns the number of rows that each one wrote."""
    written = []
    while (due_ms := node.machine.next_deadline_ms()) is not None and due_ms <= node.now_ms:
        written.append(rows_written(node, command_pb2.Tick(limit=1_000)))
    return written


def statuses(node: Node, blocks: list[Leased]) -> Counter[int]:
    return Counter(node.state_of(number) for block in blocks for number in block.executions)


@pytest.mark.suite("long")
@pytest.mark.usefixtures("small_budget")
def test_a_session_with_very_many_leases_expires_over_several_ticks(node: Node) -> None:
    session, blocks = lease_many(node)
    node.advance(10_000)
    written = ticks_until_quiet(node)
    assert len(written) > 1
    assert max(written) < SMALL_MAX_ROWS
    assert session not in node.machine.sessions
    assert node.effects.sessions_ended == [session]
    assert statuses(node, blocks) == {PENDING: LEASED_COUNT}
    assert {node.execution(number).lost_leases for block in blocks for number in block.executions} == {1}
    node.check()


@pytest.mark.suite("long")
@pytest.mark.usefixtures("small_budget")
def test_a_session_renewed_while_it_expires_keeps_its_other_leases_and_is_notified_of_lost_ones(node: Node) -> None:
    session, blocks = lease_many(node)
    node.advance(10_000)
    node.tick()
    lost = [(ended.token, ended.reason) for ended in node.effects.leases_ended]
    assert lost == [(block.token, worker_pb2.CANCEL_REASON_LEASE_LOST) for block in blocks[: len(lost)]]
    kept = blocks[len(lost) :]
    assert 0 < len(kept) < len(blocks)
    node.check()
    node.renew(session, *[block.token for block in kept])
    assert ticks_until_quiet(node) == []
    assert statuses(node, kept) == {LEASED: SMALL_BLOCK * len(kept)}
    assert node.ack(kept[0].token, kept[0].executions) == []
    assert node.ack(blocks[0].token, blocks[0].executions) == list(blocks[0].executions)


@pytest.mark.suite("long")
@pytest.mark.usefixtures("small_budget")
def test_closing_a_session_with_very_many_leases_is_finished_by_tick(node: Node) -> None:
    session, blocks = lease_many(node, ttl_ms=3_600_000)
    assert rows_written(node, command_pb2.CloseSession(session=session)) < SMALL_MAX_ROWS
    node.check()
    assert max(ticks_until_quiet(node)) < SMALL_MAX_ROWS
    assert session not in node.machine.sessions
    assert statuses(node, blocks) == {PENDING: LEASED_COUNT}


@pytest.mark.suite("long")
@pytest.mark.usefixtures("small_budget")
def test_many_undelivered_leases_are_revoked_over_several_heartbeats(node: Node) -> None:
    session, blocks = lease_many(node, ttl_ms=3_600_000)
    node.advance(6_000)
    written = []
    while statuses(node, blocks) != {PENDING: LEASED_COUNT}:
        renew = command_pb2.Renew(grant_timeout_ms=5_000)
        renew.sessions.add(session=session)
        written.append(rows_written(node, renew))
    assert len(written) > 1
    assert max(written) < SMALL_MAX_ROWS


@pytest.mark.suite("long")
@pytest.mark.usefixtures("small_budget")
def test_very_many_run_timeouts_expire_over_several_ticks(node: Node) -> None:
    _, blocks = lease_many(node, 2 * LEASED_COUNT, ttl_ms=3_600_000, run_timeout_ms=1_000)
    node.advance(1_000 + REPORT_GRACE_MS)
    node.confirm_running()
    written = ticks_until_quiet(node)
    assert len(written) > 2
    assert max(written) < SMALL_MAX_ROWS
    assert statuses(node, blocks) == {FAILED: 2 * LEASED_COUNT}
    node.check()


def fires_until_quiet(node: Node, limit: int = 2_000) -> tuple[list[int], int]:
    """Applies Fire until nothing is due. Returns the rows that each one wrote, and the total number of jobs fired."""
    written, count = [], 0
    more = True
    while more:
        before = node.machine.dirty_ops
        fired = node.want(Fired, command_pb2.Fire(shards=ALL_SHARDS, limit=limit))
        written.append(node.machine.dirty_ops - before)
        count, more = count + fired.count, fired.more
        node.check()
    return written, count


@pytest.mark.suite("long")
def test_jobs_that_fire_singly_do_so_in_bounded_steps_oldest_first(node: Node) -> None:
    first = node.create(500, due_ms=node.now_ms + 2_000, every_ms=MINUTE_MS, max_runs=5)
    second = node.create(1_000, due_ms=node.now_ms + 1_000, every_ms=MINUTE_MS, max_runs=5)
    node.advance(2_000)
    written, count = fires_until_quiet(node)
    assert len(written) > 1
    assert max(written) < row_budget.MAX_ROWS + 2 * 1_500 + 10, "taken out of the due index, and some put back"
    assert count == 1_500
    executions = {job: node.job(job).last_execution for job in first + second}
    assert max(executions[job] for job in second) < min(executions[job] for job in first)


@pytest.mark.suite("long")
def test_the_replace_policy_revokes_leases_in_bounded_steps(node: Node) -> None:
    session = node.open_session(ttl_ms=3_600_000)
    jobs = node.create(1_000, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_REPLACE)
    fires_until_quiet(node)
    blocks = [node.lease(session, BLOCK) for _ in range(2)]
    node.advance(MINUTE_MS)
    written, count = fires_until_quiet(node)
    assert len(written) > 2
    assert max(written) < row_budget.MAX_ROWS + 2 * 1_000 + 10
    assert count == 1_000
    assert statuses(node, blocks) == {CANCELLED: 1_000}
    assert {node.state_of(node.job(job).last_execution) for job in jobs} == {SNOOZED}


@pytest.mark.parametrize("downstreams", [30, 1])
def test_a_lease_looks_up_a_bounded_number_of_upstreams(node: Node, downstreams: int) -> None:
    ways = 400
    node.do(graph_command([[]] * ways + [list(range(ways))] * downstreams, node=node))
    node.fire()
    session = node.open_session()
    first = node.lease(session, ways)
    node.want(object, ack_command(first.token, first.executions))
    while not node.machine.ready_by_queue.get("default"):
        node.batch()
    for _ in range(50):
        node.batch()
    leased = node.lease(session)
    assert len(leased.executions) == min(downstreams, upstreams.MAX_AT_ONCE // ways)
    assert [len(found) for _, found in leased.upstreams] == [ways] * len(leased.executions)
