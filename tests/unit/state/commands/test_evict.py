"""Eviction removes the oldest successes, as many as the size budget needs, and nothing that is still needed."""

import os

import pytest

from raftsched.dispatch.eviction_loop import UNMET_AFTER_S, EvictionLoop
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS
from raftsched.model.retention import RetentionSettings, SizeBudget
from raftsched.state.results import Acknowledged, Evicted, JobsCreated
from raftsched.state.rules.retention import recoveries
from raftsched.store import keys
from raftsched.v1 import alert_pb2, job_pb2
from tests.unit.dispatch.support import ManualClock, Submitted
from tests.unit.state.support import backfills
from tests.unit.state.support.alerts import evaluate_alerts, fail_all, put_rule
from tests.unit.state.support.graphs import Graph
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node, ack_command, create_command
from tests.unit.state.support.parents import Parent
from tests.unit.state.support.retention import LONG_MS, TICKS, kept, run_minutes, succeed_all

MIB = 1 << 20


def evict(node: Node, executions: int = 1_000, limit: int = 1_000) -> Evicted:
    return node.want(Evicted, command_pb2.Evict(limit=limit, executions=executions, value_bytes=MIB, min_age_ms=10))


def survivors(node: Node, after_ms: int = 10) -> list[int]:
    """Evicts all that may go, in small slices."""
    node.advance(after_ms)
    while not evict(node, limit=2).done:
        pass
    node.check()
    return kept(node)


def test_the_oldest_go_first_even_if_they_had_to_stay_before(node: Node) -> None:
    leased = node.run(node.open_session(), 6)
    node.ack(leased.token, [2, 3, 4, 5, 6])
    node.advance(10)
    evict(node, 2)
    assert kept(node) == [1, 4, 5, 6]
    node.ack(leased.token, [1])
    node.advance(10)
    node.reclaim_all(age_ms=DAY_MS)
    assert kept(node) == [1, 4, 5, 6]
    evict(node, 2)
    assert kept(node) == [5, 6]
    assert len(node.table("jobs")) == 2


def test_a_caller_has_the_minimum_age_from_the_end_of_a_long_run(node: Node) -> None:
    leased = node.run(node.open_session())
    node.advance(1_000)
    node.ack(leased.token, [1], node.now_ms, node.now_ms)
    assert survivors(node, after_ms=9) == [1]
    assert survivors(node, after_ms=1) == []


def test_a_recurring_job_keeps_its_failures_and_its_latest_run(node: Node) -> None:
    session = node.open_session(ttl_ms=LONG_MS)
    node.create(ticks_ms=TICKS, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    run_minutes(node, session, 2)
    node.advance(MINUTE_MS)
    node.fire()
    leased = node.lease(session)
    run_minutes(node, session, 3)
    assert survivors(node) == [3, 4, 5, 6]
    node.fail(leased.token, [3], permanent=True)
    assert survivors(node) == [3, 6]
    node.do(command_pb2.CancelJob(job=1))
    node.do(command_pb2.DiscardDeadLetters(executions=keys.pack_id(3)))
    assert survivors(node) == [3, 6]
    node.reclaim_all(age_ms=1)
    assert [node.table(name) for name in ("executions", "jobs", "extras", "expiry")] == [[]] * 4


def test_an_old_failure_raises_no_alert_during_a_later_run(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recoveries, "_MAX_ROWS", 1)
    session = node.open_session(ttl_ms=LONG_MS)
    node.create(ticks_ms=TICKS)
    node.advance(MINUTE_MS)
    fail_all(node, session)
    run_minutes(node, session, 3)
    node.advance(MINUTE_MS)
    node.fire()
    leased = node.lease(session)
    left = survivors(node)
    node.do(put_rule(alert_pb2.ALERT_KIND_SILENT, threshold_ms=2 * MINUTE_MS))
    assert evaluate_alerts(node) == []
    assert left == [1, 4, 5]
    node.ack(leased.token, [5])
    survivors(node)
    assert survivors(node) == [1, 5]


def test_a_replay_stays_with_its_dead_letter(node: Node) -> None:
    session = node.open_session(ttl_ms=LONG_MS)
    node.create(ticks_ms=TICKS)
    node.advance(MINUTE_MS)
    fail_all(node, session)
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(1)))
    succeed_all(node, session)
    run_minutes(node, session, 2)
    assert survivors(node) == [1, 2, 4]
    node.reclaim_all(age_ms=1)
    assert kept(node) == []


def test_a_backfill_stays_only_for_a_skipped_tick(node: Node) -> None:
    session = node.open_session(ttl_ms=LONG_MS)
    (job,) = node.create(ticks_ms=TICKS, overlap=job_pb2.OVERLAP_POLICY_SKIP)
    for _ in range(2):
        node.advance(MINUTE_MS)
        node.fire()
    succeed_all(node, session)
    assert len(node.skipped(job)) == 1
    node.do(backfills.create(node, job, [*backfills.earlier(1), TICKS[1]]))
    for _ in range(5):
        node.advance(backfills.SECOND_MS)
        node.tick()
        succeed_all(node, session)
    run_minutes(node, session, 1)
    assert survivors(node) == [3, 4]


def test_a_result_stays_for_its_downstreams(node: Node) -> None:
    world = Graph(node)
    root, *downstreams = world.create([[], *[[0]] * 9])
    result = world.finish(root)
    for downstream in downstreams:
        assert result in survivors(node)
        world.finish(downstream)
    world.drain()
    survivors(node)
    assert survivors(node) == []


def test_the_steps_of_a_workflow_stay_until_the_last_has_the_minimum_age(node: Node) -> None:
    world = Graph(node)
    *early, last = world.create([[], [0], [0], [2]], names=["root", "side", "middle", "last"])
    finished = set()
    for step in early:
        finished.add(world.finish(step))
        assert finished <= set(survivors(node))
    world.finish(last)
    assert len(survivors(node, after_ms=0)) == 4
    survivors(node)
    assert survivors(node) == []


def test_the_steps_of_a_failed_workflow_stay_for_the_replay(node: Node) -> None:
    world = Graph(node)
    root, side, failing = world.create([[], [0], [0]], names=["root", "side", "failing"])
    steps = [world.finish(root), world.finish(side), world.finish(failing, fail=True)]
    world.drain()
    assert survivors(node) == sorted(steps)
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(steps[-1])))
    replay = world.finish(failing)
    assert survivors(node, after_ms=0) == sorted([*steps, replay])
    survivors(node)
    assert survivors(node) == [steps[-1], replay]


def test_children_stay_for_their_parent(node: Node) -> None:
    parent = Parent(node)
    parent.spawn(3)
    parent.run_children(3)
    assert survivors(node) == [1, 2, 3, 4]
    parent.finish()
    assert survivors(node) == []


def test_a_repeated_request_does_not_create_an_evicted_job_again(node: Node) -> None:
    create = create_command(1, due_ms=START_MS, key="k")
    node.do(create)
    succeed_all(node, node.open_session())
    assert survivors(node) == []
    assert node.want(JobsCreated, create).existed


def enforce(node: Node, budget_bytes: int) -> EvictionLoop:
    """Runs the leader's loop for a while. No Tick compacts the store meanwhile."""
    node.advance(MINUTE_MS)
    clock, submitted = ManualClock(), Submitted()
    loop = EvictionLoop(node.machine, submitted, clock, RetentionSettings(max_size=SizeBudget(budget_bytes)), int)
    loop.lead()
    for _ in range(2 * int(UNMET_AFTER_S)):
        clock.now_s += 1
        loop.poll(clock.now_s)
        if submitted.waiting:
            submitted.resolve(node.do(submitted.commands[-1].evict))
    return loop


def test_the_loop_removes_only_the_excess_of_values_of_mixed_sizes(node: Node) -> None:
    session = node.open_session()
    for size_bytes, count in ((4 * MIB, 1), (4 * MIB, 1), (4 * MIB, 1), (60, 3_000)):
        node.create(count, due_ms=node.now_ms)
        node.fire(limit=count)
        while (leased := node.lease(session)).executions:
            ack = ack_command(leased.token, leased.executions)
            ack.blocks[0].results.extend(os.urandom(size_bytes) for _ in leased.executions)
            node.want(Acknowledged, ack)
    assert not enforce(node, node.machine.view().used_bytes - 5 * MIB).status.is_unmet
    assert kept(node)[0] == 3
    budget = node.machine.view().used_bytes - 4 * MIB - 200_000
    assert not enforce(node, budget).status.is_unmet
    assert budget * 0.8 < node.machine.view().used_bytes <= budget


def test_the_loop_reports_a_budget_that_waiting_jobs_exceed(node: Node) -> None:
    node.create(20, due_ms=START_MS, payloads=[bytes(100_000)] * 20)
    node.fire()
    status = enforce(node, MIB).status
    assert (status.is_unmet, status.is_exhausted, len(kept(node))) == (True, True, 20)
