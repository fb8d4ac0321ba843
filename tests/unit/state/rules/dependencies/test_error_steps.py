"""What error steps store, and the level that they need."""

from pathlib import Path

from raftsched.api.jobs.setting_table import level_refusal
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import InvalidField, NodeTooOld
from tests.unit.state.support.graphs import ANY_FAILED, Graph, graph_command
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


def test_an_error_step_needs_level_4(tmp_path: Path) -> None:
    node, command = Node(tmp_path, level=levels.LEVEL_3), graph_command([[], [0]], rules={1: ANY_FAILED})
    assert isinstance(level_refusal(command_pb2.Command(create_jobs=command), levels.LEVEL_3), NodeTooOld)
    assert isinstance(node.do(command).error, InvalidField)
    node.store.close()
