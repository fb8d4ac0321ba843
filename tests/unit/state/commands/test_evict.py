"""Eviction removes the oldest successes, as many as the size budget needs, and nothing that is still needed."""

import os
import random
from typing import Any

import pytest

from raftsched.dispatch.cluster_view import ClusterView
from raftsched.dispatch.eviction_loop import EvictionLoop
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.alerting_pb2 import ReportAlerts
from raftsched.model.limits import DAY_MS
from raftsched.model.retention import RetentionSettings, SizeBudget
from raftsched.node.alerts.alarm_watch import AlarmWatch
from raftsched.node.alerts.settings import AlertSettings
from raftsched.state.results import Acknowledged, Evicted, JobsCreated
from raftsched.state.rules.retention import recoveries
from raftsched.store import keys
from raftsched.store.executions.table import REMOVED_RESULT, ExecutionReader
from raftsched.store.records import tombstones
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


def enforce(node: Node, budget_bytes: int, *, after_ms: int = MINUTE_MS, alarms: bool = True) -> EvictionLoop:
    """Runs the leader's loop for a while. No Tick compacts the store meanwhile."""
    node.advance(after_ms)
    clock, submitted = ManualClock(wall=node.now_ms), Submitted()
    watch = AlarmWatch(node.machine, AlertSettings(), tuple)
    loop = EvictionLoop(node.machine, submitted, clock, RetentionSettings(max_size=SizeBudget(budget_bytes)), int)
    loop.lead()
    # A survey of thousands of executions takes about 30 polls, and an excess may need several.
    for _ in range(120 + len(kept(node)) // 10):
        clock.now_s += 5
        loop.poll(clock.now_s)
        report = ReportAlerts(seen_index=node.machine.applied_index, seen_term=1)
        view = ClusterView(1, 1, True, 1, 0, 0, 0, "", 0, (), 1, "test", "0", budget=loop.status)
        watch.check(view, report, takes_work=True, now_ms=node.now_ms, now_s=clock.now_s)
        if alarms and (report.raised or report.resolved):
            node.do(report)
        if submitted.waiting:
            submitted.resolve(node.do(submitted.commands[-1].evict))
    return loop


def finish(node: Node, count: int, *, payload_bytes: int = 0, result_bytes: int = 0, **settings: Any) -> list[int]:
    node.create(count, due_ms=node.now_ms, payloads=[bytes(payload_bytes)] * count, **settings)
    node.fire(limit=count)
    session, executions = node.open_session(), []
    while (leased := node.lease(session)).executions:
        ack = ack_command(leased.token, leased.executions)
        ack.blocks[0].results.extend(bytes(result_bytes) for _ in leased.executions)
        node.want(Acknowledged, ack)
        executions += leased.executions
    return executions


def without_results(node: Node) -> list[int]:
    reader = ExecutionReader(node.machine.view())
    return [one for one in kept(node) if reader.result(keys.pack_id(one)) == REMOVED_RESULT]


def test_large_values_go_first_and_jobs_with_their_own_retention_last(node: Node) -> None:
    own = finish(node, 10, result_bytes=100_000, retention_age_ms=DAY_MS)
    small, results = finish(node, 10), finish(node, 5, result_bytes=100_000)
    payloads = finish(node, 5, payload_bytes=100_000)
    enforce(node, node.machine.view().used_bytes - 650_000)
    assert (kept(node), without_results(node)) == (own + small + results + payloads[2:], results)
    budget = node.machine.view().used_bytes - 450_000
    assert "of their own" in enforce(node, budget, alarms=False).status.warning
    assert (kept(node), without_results(node)) == (own, [])
    assert not enforce(node, budget).status.warning
    assert (kept(node), without_results(node)) == (own, own[:2])
    node.check()
    node.advance(DAY_MS)
    node.reclaim_all(age_ms=1)
    assert kept(node) == node.table("execution_values") == []


def test_the_alarm_closes_although_the_removed_successes_are_older_than_the_default_age(node: Node) -> None:
    executions = finish(node, 20, payload_bytes=100_000, retention_age_ms=365 * DAY_MS)
    assert not enforce(node, 2 * MIB - 500_000, after_ms=200 * DAY_MS).status.warning
    assert not node.machine.alerts.alarms
    left = kept(node)
    assert len(left) < len(executions)
    enforce(node, MIB, alarms=False)
    assert len(kept(node)) < len(left)
    assert enforce(node, MIB // 2, after_ms=31 * DAY_MS, alarms=False).status.warning


def test_nothing_goes_before_the_alarm_is_open(node: Node) -> None:
    executions = finish(node, 20, payload_bytes=100_000)
    assert enforce(node, MIB, alarms=False).status.warning
    assert kept(node) == executions
    enforce(node, MIB)
    assert node.machine.view().used_bytes <= MIB
    assert not node.machine.alerts.alarms


@pytest.mark.suite("long")
def test_no_record_goes_for_large_values_that_are_too_young(node: Node) -> None:
    records = finish(node, 30, payload_bytes=3_000)
    budget = node.machine.view().used_bytes + 60_000
    node.advance(MINUTE_MS)
    young = finish(node, 10, payload_bytes=100_000)
    enforce(node, budget, after_ms=0)
    assert kept(node) == records + young


@pytest.mark.parametrize(("successes", "left"), [(4, 4), (9, 5)])
def test_a_backlog_leaves_the_history_half_of_the_budget(node: Node, successes: int, left: int) -> None:
    finish(node, successes, payload_bytes=100_000)
    node.create(20, due_ms=START_MS + DAY_MS, payloads=[bytes(100_000)] * 20, namespace="media")
    assert enforce(node, MIB).status.is_unmet
    assert len(kept(node)) == left


@pytest.mark.suite("long")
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
    assert without_results(node) == [1, 2]
    assert len(kept(node)) == 3_003
    budget = node.machine.view().used_bytes - 4 * MIB - 200_000
    assert not enforce(node, budget).status.is_unmet
    assert budget * 0.8 < node.machine.view().used_bytes <= budget


def test_the_loop_reports_a_budget_that_waiting_jobs_exceed(node: Node) -> None:
    node.create(20, due_ms=START_MS, payloads=[bytes(100_000)] * 20)
    node.fire()
    status = enforce(node, MIB).status
    assert (status.is_unmet, status.is_exhausted, len(kept(node))) == (True, True, 20)


def test_tombstones_take_bits_and_leave_oldest_first(node: Node) -> None:
    writer, rng = node.machine._context.writer, random.Random(1)
    kinds = [None, *(tombstones.Tombstone("shop", f"h{number}", number > 3) for number in range(7))]
    wanted = {(1 << 50) + number: rng.choice(kinds) for number in range(2 * tombstones.PAGE_IDS)}
    for start in range(3):
        texts = {number: one.pack() for number, one in [*wanted.items()][start::3] if one}
        tombstones.put(writer, tombstones.JOB, texts, node.now_ms)
    assert {number: tombstones.find(writer, tombstones.JOB, number) for number in wanted} == wanted
    assert sum(len(value) for _, value in node.table("tombstones")) < len(wanted) // 2
    node.advance(MINUTE_MS)
    node.do(command_pb2.Evict(limit=9, tombstone_pages=1))
    assert not any(tombstones.find(writer, tombstones.JOB, number) for number in [*wanted][: tombstones.PAGE_IDS])
    node.reclaim_all(age_ms=1)
    assert node.table("tombstones")
    node.advance(tombstones.KEPT_MS)
    node.reclaim_all(age_ms=1)
    assert not node.table("tombstones")
