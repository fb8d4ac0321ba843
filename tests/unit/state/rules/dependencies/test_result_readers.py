"""Retention keeps a successful execution for as long as a downstream may read its result."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.store import keys
from tests.unit.state.support.graphs import Graph
from tests.unit.state.support.machines import MINUTE_MS, Node, ack_command
from tests.unit.state.support.retention import kept


@pytest.fixture
def world(node: Node) -> Graph:
    return Graph(node)


def reclaimed(world: Graph, limit: int = 1_000) -> list[int]:
    """Runs retention with all executions expired, and returns the executions that remain."""
    world.drain()
    world.node.advance(10)
    world.node.reclaim_all(limit, age_ms=1)
    world.drain()
    world.node.check()
    return kept(world.node)


def replay(world: Graph, execution: int) -> None:
    world.node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(execution)))


def test_a_result_stays_while_its_downstream_waits_runs_or_can_be_replayed(world: Graph) -> None:
    quick, slow, join = world.create([[], [], [0, 1]])
    result = world.finish(quick)
    assert result in reclaimed(world)
    world.finish(slow)
    assert result in reclaimed(world)
    dead = world.finish(join, fail=True)
    assert result in reclaimed(world)
    replay(world, dead)
    assert result in reclaimed(world)
    world.finish(join)
    assert reclaimed(world) == []


def test_a_result_stays_while_a_replay_far_upstream_can_revive_its_downstream(world: Graph) -> None:
    good, bad, _, _ = world.create([[], [], [1], [0, 2]])
    result, dead = world.finish(good), world.finish(bad, fail=True)
    assert reclaimed(world) == [result, dead]
    world.node.do(command_pb2.DiscardDeadLetters(executions=keys.pack_id(dead)))
    assert reclaimed(world) == []


def test_a_result_is_deleted_when_the_last_of_many_downstreams_is_cancelled(world: Graph) -> None:
    root, _, *downstreams = world.create([[], [], *[[0, 1]] * 9])
    result = world.finish(root)
    for downstream in downstreams[:-1]:
        world.node.do(command_pb2.CancelJob(job=downstream))
    assert result in reclaimed(world, limit=2)
    world.node.do(command_pb2.CancelJob(job=downstreams[-1]))
    assert result not in reclaimed(world, limit=2)


def test_later_ticks_are_deleted_while_the_result_for_a_failed_run_stays(world: Graph) -> None:
    root, downstream = world.create([[], [0]], every_ms=MINUTE_MS)
    runs = []
    for minute in range(5):
        runs += [world.finish(root), world.finish(downstream, fail=minute in (1, 2))]
        world.node.advance(MINUTE_MS)
    assert reclaimed(world) == runs[2:6]
    replay(world, runs[3])
    world.finish(downstream)
    assert [one for one in reclaimed(world) if one in runs] == runs[4:6]


def test_a_result_stays_until_its_downstreams_are_notified(world: Graph) -> None:
    root, _ = world.create([[], [0]])
    (result,) = world.take()[root]
    world.node.advance(10)
    world.node.batch(ack_command(world.held[result], [result]), command_pb2.Reclaim(limit=1_000, age_ms=1))
    assert result in kept(world.node)
