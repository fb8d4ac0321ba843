"""What error steps store, and how they count a missed start deadline."""

import pytest

from raftsched.internal.v1 import command_pb2
from tests.unit.state.support.graphs import ANY_FAILED, NONE_FAILED, Graph
from tests.unit.state.support.machines import MINUTE_MS, Node


def test_retention_removes_an_unneeded_error_step(node: Node) -> None:
    world = Graph(node)
    world.create([[], [0]], rules={1: ANY_FAILED}, names=["load", "report"])
    world.run_all()
    node.advance(10 * MINUTE_MS)
    for _ in range(5):
        node.do(command_pb2.Reclaim(limit=1_000, age_ms=1_000))
    world.drain()
    assert not [*node.table("waits"), *node.table("edges"), *node.table("workflows")]


def test_healthy_ticks_leave_no_instances(node: Node) -> None:
    world, sizes = Graph(node), set()
    _, report = world.create([[], [0]], rules={1: ANY_FAILED}, every_ms=MINUTE_MS)
    for _ in range(4):
        world.run_all()
        sizes.add(len(node.table("waits")))
        node.advance(MINUTE_MS)
    assert (len(sizes), world.fired(report), len(node.skipped(report))) == (1, 0, 4)


@pytest.mark.parametrize("every_ms", [0, MINUTE_MS])
@pytest.mark.parametrize("has_fired", [False, True])
def test_a_missed_start_deadline_is_a_failure_only_for_error_steps(node: Node, every_ms: int, has_fired: bool) -> None:
    world = Graph(node)
    load = node.create(every_ms=every_ms, start_deadline_ms=1_000)
    downstreams = {"outside": {0: load, 1: load}, "rules": {0: ANY_FAILED, 1: NONE_FAILED}}
    report, mail = world.create([[], []], **downstreams)
    if has_fired:
        node.fire()
    node.advance(2_000)
    node.fire()
    node.tick()
    assert (world.fired(report), world.fired(mail)) == (1, has_fired or not every_ms)
    errors = [one.error for _, found in node.lease(world.session).upstreams for one in found if one.error]
    assert errors == ["missed its start deadline"]
    if not every_ms:
        assert [*map(world.fired, world.create([[], []], **downstreams))] == [1, 1]
