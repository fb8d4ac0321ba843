"""The bound on a recurring dependent job's instances, and what happens to those that are dropped."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.dag import Rule
from raftsched.state.rules.dependencies import instances, kept_instances, work_queue
from raftsched.store import rows
from raftsched.v1 import execution_pb2, job_pb2
from tests.unit.state.support.graphs import ALL_DONE, ALL_SUCCESS, ANY_SUCCESS, UPSTREAM_FAILED, Graph
from tests.unit.state.support.machines import MINUTE_MS, Node
from tests.unit.state.support.series import kept, next_minute, pause, recurring, resume, skipped, tick

ALLOW, QUEUE = job_pb2.OVERLAP_POLICY_ALLOW, job_pb2.OVERLAP_POLICY_QUEUE
CATCH_UP_ALL = job_pb2.CATCH_UP_POLICY_ALL
PAUSED = execution_pb2.SKIP_REASON_PAUSED


@pytest.fixture
def world(node: Node) -> Graph:
    return Graph(node)


@pytest.mark.parametrize("rule", [ANY_SUCCESS, ALL_SUCCESS])
def test_a_late_upstream_does_not_recreate_a_dropped_instance(
    world: Graph, monkeypatch: pytest.MonkeyPatch, rule: Rule
) -> None:
    monkeypatch.setattr(kept_instances, "KEPT_INSTANCES_MAX", 5)
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]}, overlap=QUEUE)
    (after,) = world.create([[]], outside={0: [ticks, below]}, rules={0: rule})
    minutes = []
    for _ in range(10):
        minutes.append(tick(world, ticks))
        if rule is ANY_SUCCESS:
            world.finish(after)
    for _ in range(10):
        world.node.advance(1_000)
        world.finish(below)
        world.drain()
    world.run_all()
    assert sorted([*world.times(after), *(minute for minute, _ in skipped(world, after))]) == minutes
    assert kept(world, after) == 0
    world.node.check()


def test_an_upstreams_catch_up_does_not_rerun_a_dropped_instance(world: Graph, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kept_instances, "KEPT_INSTANCES_MAX", 3)
    ticks = recurring(world)
    (late,) = world.node.create(
        every_ms=MINUTE_MS, due_ms=world.node.now_ms + MINUTE_MS, catch_up=CATCH_UP_ALL, overlap=ALLOW
    )
    (either,) = world.create([[]], outside={0: [ticks, late]}, rules={0: ANY_SUCCESS})
    pause(world, late)
    minutes = []
    for _ in range(8):
        minutes.append(tick(world, ticks))
        world.finish(either)
    world.node.advance(1_000)
    resume(world, late)
    while world.fired(late) < len(minutes):
        world.node.advance(1_000)
        world.run_all()
    assert world.times(late) == world.times(either) == minutes
    world.node.check()


@pytest.mark.suite("long")
def test_a_long_pause_keeps_the_latest_instances_while_older_ones_are_in_flight(
    world: Graph, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kept_instances, "KEPT_INSTANCES_MAX", 10)
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]}, overlap=QUEUE)
    minutes = [tick(world, ticks) for _ in range(70)]
    pause(world, below)
    for _ in range(60):
        minutes.append(tick(world, ticks))
        assert kept(world, below) <= 80
    resume(world, below)
    world.run_all()
    assert skipped(world, below) == [(minute, PAUSED) for minute in minutes[70:120]]
    assert world.times(below) == minutes[:70] + minutes[120:]


def test_downstreams_are_notified_of_instances_that_a_pause_drops(
    world: Graph, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kept_instances, "KEPT_INSTANCES_MAX", 3)
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]})
    (after,) = world.create([[]], outside={0: [below]}, rules={0: ALL_DONE})
    pause(world, below)
    minutes = [tick(world, ticks) for _ in range(6)]
    assert skipped(world, below) == [(minute, PAUSED) for minute in minutes[:3]]
    assert world.times(after) == minutes[:3]
    resume(world, below)
    world.run_all()
    assert world.times(after) == minutes


def test_a_tick_that_finishes_after_later_ones_were_dropped_is_recorded(
    world: Graph, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kept_instances, "KEPT_INSTANCES_MAX", 3)
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]})
    pause(world, below)
    late = next_minute(world)
    execution = world.take()[ticks][0]
    token = world.held.pop(execution)
    minutes = [tick(world, ticks) for _ in range(5)]
    world.node.ack(token, [execution])
    resume(world, below)
    world.run_all()
    assert skipped(world, below) == [(minute, PAUSED) for minute in (late, *minutes[:2])]
    assert world.times(below) == minutes[2:]


@pytest.mark.suite("long")
def test_a_resume_starts_many_instances_in_bounded_steps(world: Graph, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(instances, "INSTANCES_AT_ONCE", 20)
    monkeypatch.setattr(work_queue, "MAX_UNITS", 100)
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]})
    pause(world, below)
    minutes = [tick(world, ticks) for _ in range(45)]
    world.node.do(command_pb2.ResumeJob(job=below))
    assert 0 < world.fired(below) <= 20
    assert world.drain() >= 2
    assert world.times(below) == minutes


def test_a_job_with_an_overlap_queue_can_be_paused_after_its_upstreams_are_gone(world: Graph) -> None:
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]}, overlap=QUEUE, pause_after_failures=1)
    minutes = [tick(world, ticks) for _ in range(3)]
    world.node.do(command_pb2.CancelJob(job=ticks))
    world.drain()
    assert world.state(below) == UPSTREAM_FAILED
    world.finish(below, fail=True)
    world.drain()
    assert (world.state(below), world.times(below)) == (rows.JOB_BLOCKED_PAUSED, minutes[:1])
    resume(world, below)
    assert (world.state(below), world.times(below)) == (UPSTREAM_FAILED, minutes[:2])


def test_retention_does_not_make_a_dropped_instance_run_again(world: Graph, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kept_instances, "KEPT_INSTANCES_MAX", 3)
    ticks = recurring(world)
    (late,) = world.node.create(
        every_ms=MINUTE_MS, due_ms=world.node.now_ms + MINUTE_MS, catch_up=CATCH_UP_ALL, overlap=ALLOW
    )
    (either,) = world.create([[]], outside={0: [ticks, late]}, rules={0: ANY_SUCCESS})
    (after,) = world.create([[]], outside={0: [either]}, rules={0: ALL_DONE})
    pause(world, late)
    minutes = []
    for _ in range(8):
        minutes.append(tick(world, ticks))
        world.run_all()
    world.node.advance(2_000)
    world.node.reclaim_all(age_ms=1_000)
    assert not [key for key, row in world.node.table("executions") if rows.ExecutionRow.unpack(row).job == either]
    newest = [world.node.job(job).last_execution for job in (either, after)]
    resume(world, late)
    while world.fired(late) < len(minutes):
        world.node.advance(1_000)
        world.run_all()
    assert [world.node.job(job).last_execution for job in (either, after)] == newest
    world.node.check()
