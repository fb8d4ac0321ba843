from contextlib import closing
from pathlib import Path

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.commands.set_level import MIGRATED_AT_ONCE
from tests.unit.state.support.machines import Node


def earlier_components(node: Node) -> set[str]:
    return {name for name, one in vars(node.machine._context).items() if ".earlier." in type(one).__module__}


def test_a_new_store_runs_no_class_of_an_earlier_level(node: Node) -> None:
    assert not earlier_components(node)
    node.create(3)
    node.fire(3)
    node.reopen()
    assert not earlier_components(node)


def test_the_plain_ready_queue_takes_over_once_the_backlog_has_moved(tmp_path: Path) -> None:
    node = Node(tmp_path, level=levels.LEVEL_3)
    with closing(node.machine):
        for count in (MIGRATED_AT_ONCE, 1):
            node.create(count)
            node.fire(count)
        for level in range(levels.LEVEL_3, levels.HIGHEST):
            node.do(command_pb2.SetLevel(level=level + 1))
        assert earlier_components(node) == {"executions", "ready"}
        node.do(command_pb2.Tick(limit=10))
        assert earlier_components(node) == {"executions"}
        assert len(node.lease(node.open_session(), 2 * MIGRATED_AT_ONCE).executions) == MIGRATED_AT_ONCE + 1
