"""A recurring upstream that will never run again counts as skipped, so that no downstream waits forever."""

from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.dag import Rule
from raftsched.state.results import JobChanged
from raftsched.state.rules.dependencies import work_queue
from raftsched.store import id_columns
from raftsched.v1 import execution_pb2, job_pb2
from tests.unit.state.support.graphs import (
    ALL_DONE,
    ALL_SUCCESS,
    ANY_SUCCESS,
    BLOCKED,
    NONE_FAILED,
    UPSTREAM_FAILED,
    Graph,
)
from tests.unit.state.support.machines import MINUTE_MS, Node, ack_command, replayed

ALLOW = job_pb2.OVERLAP_POLICY_ALLOW
UPSTREAM = execution_pb2.SKIP_REASON_UPSTREAM


@pytest.fixture
def world(node: Node) -> Graph:
    return Graph(node)


def recurring(world: Graph, **settings: Any) -> int:
    """Creates a job that runs every minute, starting in a minute, with one attempt per tick."""
    first_ms = world.node.now_ms + MINUTE_MS
    (job,) = world.node.create(every_ms=MINUTE_MS, due_ms=first_ms, max_attempts=1, overlap=ALLOW, **settings)
    return job


def next_minute(world: Graph) -> int:
    world.node.advance(MINUTE_MS)
    world.take()
    return world.node.now_ms // MINUTE_MS


def end(world: Graph, job: int, *, delete: bool) -> None:
    """Cancels or deletes the job, after its worker has released its executions."""
    for execution in world.take().get(job, []):
        world.node.release(world.held.pop(execution), [execution])
    command = command_pb2.DeleteJob(job=job) if delete else command_pb2.CancelJob(job=job)
    result = world.node.do(command)
    assert not delete or result == JobChanged(job)
    world.drain()


def skipped_minutes(world: Graph, job: int) -> list[int]:
    found = world.node.skipped(job)
    assert all(reason == UPSTREAM for _, _, _, reason in found)
    return [first_ms // MINUTE_MS for first_ms, _, _, _ in found]


@pytest.mark.parametrize("delete", [True, False])
@pytest.mark.parametrize(("rule", "runs"), [(ALL_SUCCESS, 0), (NONE_FAILED, 1), (ALL_DONE, 1), (ANY_SUCCESS, 1)])
def test_a_cancelled_upstream_among_several_counts_as_skipped_at_each_tick(
    world: Graph, rule: Rule, runs: int, delete: bool
) -> None:
    stays, goes = recurring(world), recurring(world)
    (join,) = world.create([[]], outside={0: [stays, goes]}, rules={0: rule})
    # Three ticks: one that both upstreams finish, one that is pending in the cancelled upstream, and a later one.
    before = next_minute(world)
    world.finish(stays)
    world.finish(goes)
    world.drain()
    waits = next_minute(world)
    world.finish(stays)
    end(world, goes, delete=delete)
    later = next_minute(world)
    world.finish(stays)
    world.drain()
    assert world.times(join) == [before] + [waits, later] * runs
    assert skipped_minutes(world, join) == ([] if runs else [waits, later])
    assert world.state(join) == BLOCKED


def test_a_failure_of_a_remaining_upstream_still_counts(world: Graph) -> None:
    stays, goes = recurring(world), recurring(world)
    (join,) = world.create([[]], outside={0: [stays, goes]}, rules={0: NONE_FAILED})
    end(world, goes, delete=True)
    failed = next_minute(world)
    dead = world.finish(stays, fail=True)
    world.drain()
    assert (world.times(join), skipped_minutes(world, join)) == ([], [failed])
    world.node.do(command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids([dead])))
    world.finish(stays)
    world.drain()
    assert (world.times(join), skipped_minutes(world, join)) == ([failed], [])


@pytest.mark.parametrize("delete", [True, False])
def test_losing_the_last_recurring_upstream_fails_the_job_and_its_downstreams(world: Graph, delete: bool) -> None:
    first, second, other = recurring(world), recurring(world), recurring(world)
    (gate,) = world.node.create(due_ms=world.node.now_ms + 10_000 * MINUTE_MS)
    (middle,) = world.create([[]], outside={0: [first, second, gate]})
    (below,) = world.create([[]], outside={0: [middle, other]}, rules={0: NONE_FAILED})
    (last,) = world.create([[]], outside={0: [middle]})
    end(world, first, delete=delete)
    assert world.state(middle) == BLOCKED
    end(world, second, delete=delete)
    assert [world.state(job) for job in (middle, below, last)] == [UPSTREAM_FAILED, BLOCKED, UPSTREAM_FAILED]
    tick = next_minute(world)
    world.finish(other)
    world.drain()
    assert world.times(below) == [tick]


def test_an_instance_that_may_yet_run_is_waited_for(world: Graph) -> None:
    """The middle job gets no new instances, but its existing instance may still run."""
    ticks, other = recurring(world), recurring(world)
    (gate,) = world.node.create(due_ms=world.node.now_ms + 5 * MINUTE_MS)
    (middle,) = world.create([[]], outside={0: [ticks, gate]})
    (below,) = world.create([[]], outside={0: [middle, other]})
    both = next_minute(world)
    world.finish(ticks)
    world.finish(other)
    world.drain()
    # The last job's instance is created before the upstream is gone in one case, and afterwards in the other.
    alone = next_minute(world)
    world.finish(ticks)
    world.drain()
    end(world, ticks, delete=True)
    world.finish(other)
    world.drain()
    assert (world.state(middle), world.times(below), skipped_minutes(world, below)) == (UPSTREAM_FAILED, [], [])
    world.node.advance(4 * MINUTE_MS)
    world.finish(gate)
    world.drain()
    assert world.times(middle) == [both, alone]
    for _ in range(2):
        world.finish(middle)
        world.drain()
    assert world.times(below) == [both, alone]


def test_a_job_in_the_middle_that_is_cancelled_later_is_not_waited_for(world: Graph) -> None:
    ticks, other = recurring(world), recurring(world)
    (gate,) = world.node.create(due_ms=world.node.now_ms + 5 * MINUTE_MS)
    (middle,) = world.create([[]], outside={0: [ticks, gate]})
    (below,) = world.create([[]], outside={0: [middle, other]}, rules={0: ALL_DONE})
    tick = next_minute(world)
    world.finish(ticks)
    world.finish(other)
    end(world, ticks, delete=True)
    assert world.times(below) == []
    end(world, middle, delete=False)
    assert world.times(below) == [tick]


def test_a_job_created_below_a_cancelled_upstream_counts_it_as_gone(world: Graph) -> None:
    goes, stays = recurring(world), recurring(world)
    end(world, goes, delete=False)
    (alone,) = world.create([[]], outside={0: [goes]})
    (both,) = world.create([[]], outside={0: [goes, stays]}, rules={0: ALL_DONE})
    world.drain()
    assert (world.state(alone), world.state(both)) == (UPSTREAM_FAILED, BLOCKED)
    (below,) = world.create([[]], outside={0: [alone]})
    world.drain()
    assert world.state(below) == UPSTREAM_FAILED
    tick = next_minute(world)
    world.finish(stays)
    world.drain()
    assert world.times(both) == [tick]


def test_a_completed_upstream_counts_as_gone_once_it_is_deleted(world: Graph) -> None:
    goes, stays = recurring(world, max_runs=1), recurring(world)
    (join,) = world.create([[]], outside={0: [goes, stays]}, rules={0: ALL_DONE})
    one = next_minute(world)
    world.finish(goes)
    world.finish(stays)
    world.drain()
    two = next_minute(world)
    world.finish(stays)
    world.drain()
    assert world.times(join) == [one]
    end(world, goes, delete=True)
    assert world.times(join) == [one, two]


def test_many_downstreams_are_notified_in_bounded_steps_on_every_replica(
    world: Graph, monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory
) -> None:
    monkeypatch.setattr(work_queue, "MAX_UNITS", 4)
    goes, stays = recurring(world), recurring(world)
    joins = [world.create([[]], outside={0: [goes, stays]}, rules={0: ALL_DONE})[0] for _ in range(20)]
    tick = next_minute(world)
    world.finish(stays)
    world.drain()
    for execution in world.take()[goes]:
        world.node.release(world.held.pop(execution), [execution])
    world.node.do(command_pb2.DeleteJob(job=goes))
    assert world.drain() >= 5
    assert all(world.times(job) == [tick] for job in joins)
    other = replayed(world.node, tmp_path_factory.mktemp("other"))
    assert other.machine.digest == world.node.machine.digest


def test_no_rows_remain_of_a_graph_whose_upstreams_were_deleted_first(world: Graph) -> None:
    first, second = recurring(world), recurring(world)
    (join,) = world.create([[]], outside={0: [first, second]})
    (below,) = world.create([[]], outside={0: [join]})
    next_minute(world)
    world.finish(first)
    for job in (second, first, join, below):
        end(world, job, delete=True)
    assert world.node.table("waits") == world.node.table("edges") == []


@pytest.mark.parametrize("between", [0, 1_500])
def test_the_last_success_of_an_upstream_without_ticks_counts_though_it_is_reported_with_another(
    world: Graph, between: int
) -> None:
    stays, goes = recurring(world), recurring(world)
    step, join, last = world.create([[], [0], [1]], outside={0: [goes], 1: [stays]}, rules={2: ALL_DONE})
    minute = next_minute(world)
    world.finish(goes)
    end(world, goes, delete=False)
    graph = world.create([[]] * between + [[number] for number in range(between)]) if between else []
    while len(held := world.take()) < 2 + between:
        pass
    ended = [one for job in (stays, *graph[:between], step) for one in held[job]]
    world.node.batch(*(ack_command(world.held.pop(one), [one]) for one in ended))
    world.drain()
    assert (world.times(join), world.times(last)) == ([minute], [])
