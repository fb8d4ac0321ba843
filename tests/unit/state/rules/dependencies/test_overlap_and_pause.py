"""Overlap policies and pauses of dependent jobs with recurring upstreams."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import JobStateForbids
from raftsched.store import id_columns, rows
from raftsched.v1 import execution_pb2, job_pb2
from tests.unit.state.support.graphs import ALL_DONE, BLOCKED, FIRED, UPSTREAM_FAILED, Graph
from tests.unit.state.support.machines import CANCELLED, MINUTE_MS, Node, cancel_command
from tests.unit.state.support.series import kept, next_minute, pause, recurring, resume, skipped, tick

OVERLAP = execution_pb2.SKIP_REASON_OVERLAP
PAUSED = execution_pb2.SKIP_REASON_PAUSED


@pytest.fixture
def world(node: Node) -> Graph:
    return Graph(node)


# --- overlap ---


def test_skip_allows_one_run_at_a_time_and_notifies_the_downstreams(world: Graph) -> None:
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]}, overlap=job_pb2.OVERLAP_POLICY_SKIP)
    (after,) = world.create([[]], outside={0: [below]}, rules={0: ALL_DONE})
    first, second = tick(world, ticks), tick(world, ticks)
    assert world.times(below) == [first]
    assert skipped(world, below) == [(second, OVERLAP)]
    # The skipped instance still counts as an outcome for the next job.
    assert world.times(after) == [second]
    world.finish(below)
    third = tick(world, ticks)
    assert world.times(below) == [first, third]
    world.run_all()
    assert kept(world, below) == kept(world, after) == 0
    world.node.check()


def test_queued_instances_run_in_order_with_the_upstreams_of_their_ticks(world: Graph) -> None:
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]}, overlap=job_pb2.OVERLAP_POLICY_QUEUE)
    (after,) = world.create([[]], outside={0: [below]})
    minutes = [tick(world, ticks) for _ in range(3)]
    assert world.times(below) == minutes[:1]
    assert kept(world, below) == 3
    for count in (2, 3):
        world.finish(below)
        world.drain()
        assert world.times(below) == minutes[:count]
    execution = world.take()[below][0]
    world.node.release(world.held.pop(execution), [execution])
    leased = world.node.lease(world.session)
    upstreams = dict(leased.upstreams)[execution]
    assert [world.node.execution(one.execution).scheduled_for_ms // MINUTE_MS for one in upstreams] == minutes[2:]
    world.node.ack(leased.token, list(leased.executions))
    world.run_all()
    assert world.times(after) == minutes
    assert kept(world, below) == kept(world, after) == 0
    world.node.check()


def test_an_instance_dropped_from_the_overlap_queue_counts_as_skipped(world: Graph) -> None:
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]}, overlap=job_pb2.OVERLAP_POLICY_QUEUE)
    (after,) = world.create([[]], outside={0: [below]}, rules={0: ALL_DONE})
    minutes = [tick(world, ticks) for _ in range(3)]
    execution = world.take()[below][0]
    world.node.do(cancel_command(below, {execution: world.held[execution]}))
    world.drain()
    assert skipped(world, below) == [(minute, execution_pb2.SKIP_REASON_CANCELLED) for minute in minutes[1:]]
    assert world.state(after) == UPSTREAM_FAILED
    world.run_all()
    world.node.check()


def test_a_dead_letter_of_a_queue_does_not_keep_its_instance_from_being_dropped(world: Graph) -> None:
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]}, overlap=job_pb2.OVERLAP_POLICY_QUEUE)
    tick(world, ticks)
    second = tick(world, ticks)
    world.finish(below)
    dead = world.finish(below, fail=True)
    world.drain()
    assert kept(world, below) == 1
    world.node.do(command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids([dead])))
    world.run_all()
    assert world.times(below)[1:] == [second, second]
    assert kept(world, below) == 0


def test_replace_cancels_the_previous_execution(world: Graph) -> None:
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]}, overlap=job_pb2.OVERLAP_POLICY_REPLACE)
    first, second = tick(world, ticks), tick(world, ticks)
    newest, before = world.node.executions_of(below)
    assert (before.scheduled_for_ms // MINUTE_MS, before.status) == (first, CANCELLED)
    assert newest.scheduled_for_ms // MINUTE_MS == second
    world.node.check()


# --- pause ---


def test_instances_met_during_a_pause_run_after_the_resume(world: Graph) -> None:
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]})
    first = tick(world, ticks)
    world.finish(below)
    pause(world, below)
    pause(world, below)
    assert world.state(below) == rows.JOB_BLOCKED_PAUSED
    minutes = [tick(world, ticks) for _ in range(2)]
    next_minute(world)
    world.finish(ticks, fail=True)
    world.drain()
    assert world.times(below) == [first]
    resume(world, below)
    assert world.state(below) == BLOCKED
    assert world.times(below) == [first, *minutes]
    assert skipped(world, below) == [(minutes[-1] + 1, execution_pb2.SKIP_REASON_UPSTREAM)]
    resume(world, below)
    assert world.times(below) == [first, *minutes]
    world.node.check()


@pytest.mark.parametrize("fails", [False, True])
def test_a_one_off_dependent_job_can_be_paused(world: Graph, fails: bool) -> None:
    (once,) = world.node.create(due_ms=world.node.now_ms, max_attempts=1)
    (below,) = world.create([[]], outside={0: [once]})
    pause(world, below)
    world.finish(once, fail=fails)
    world.drain()
    assert (world.state(below), world.fired(below)) == (rows.JOB_BLOCKED_PAUSED, 0)
    resume(world, below)
    assert (world.state(below), world.fired(below)) == ((UPSTREAM_FAILED, 0) if fails else (FIRED, 1))


def test_upstreams_cancelled_during_a_pause_are_noticed_after_the_resume(world: Graph) -> None:
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]})
    (after,) = world.create([[]], outside={0: [below]})
    pause(world, below)
    minute = tick(world, ticks)
    world.node.do(command_pb2.CancelJob(job=ticks))
    world.drain()
    assert (world.state(below), world.state(after)) == (rows.JOB_BLOCKED_PAUSED, BLOCKED)
    resume(world, below)
    assert (world.state(below), world.state(after)) == (UPSTREAM_FAILED, UPSTREAM_FAILED)
    # The instance whose rule was met during the pause still runs.
    world.run_all()
    assert world.times(below) == world.times(after) == [minute]


def test_the_overlap_queue_starts_nothing_during_a_pause(world: Graph) -> None:
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]}, overlap=job_pb2.OVERLAP_POLICY_QUEUE)
    minutes = [tick(world, ticks) for _ in range(2)]
    pause(world, below)
    world.finish(below)
    world.drain()
    assert world.times(below) == minutes[:1]
    resume(world, below)
    assert world.times(below) == minutes


def test_consecutive_failures_pause_a_dependent_job(world: Graph) -> None:
    ticks = recurring(world)
    (below,) = world.create([[]], outside={0: [ticks]}, pause_after_failures=2)
    for _ in range(2):
        assert world.state(below) == BLOCKED
        tick(world, ticks)
        world.finish(below, fail=True)
    assert world.state(below) == rows.JOB_BLOCKED_PAUSED
    tick(world, ticks)
    assert world.fired(below) == 2
    resume(world, below)
    assert world.fired(below) == 3


def test_a_paused_dependent_job_cannot_be_given_a_schedule(world: Graph) -> None:
    (below,) = world.create([[]], outside={0: [recurring(world)]})
    pause(world, below)
    for command in (
        command_pb2.TriggerJob(job=below),
        command_pb2.RescheduleJob(job=below, due_ms=world.node.now_ms + MINUTE_MS),
    ):
        world.node.refused(JobStateForbids, command)
    world.node.do(command_pb2.CancelJob(job=below))
    assert world.state(below) == rows.JOB_CANCELLED
    world.node.check()
