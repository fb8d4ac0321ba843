from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched.internal.v1.command_pb2 import DeleteJob, SetLevel
from raftsched.model import levels
from raftsched.model.errors import InvalidField, OtherFormat
from raftsched.store.environment import level_of, read_copy
from tests.snapshots import write_snapshot
from tests.unit.state.support.machines import Node

RISE = SetLevel(level=levels.HIGHEST, release=levels.RELEASE_OF_LEVEL[levels.HIGHEST])


@pytest.fixture
def first(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path / "first", level=levels.HIGHEST - 1)
    yield node
    node.machine.close()


def test_the_level_rises_one_at_a_time_and_never_falls(first: Node) -> None:
    first.refused(InvalidField, SetLevel(level=levels.HIGHEST + 1))
    first.do(RISE)
    risen = first.dump()
    first.batch(SetLevel(level=levels.HIGHEST, release="other"), SetLevel(level=levels.FIRST))
    assert (first.machine.level, first.dump()) == (levels.HIGHEST, risen)


@pytest.mark.parametrize("level", range(levels.LOWEST, levels.HIGHEST))
def test_an_execution_deleted_right_after_a_rise_leaves_the_index(level: int, tmp_path: Path) -> None:
    node = Node(tmp_path / "node", level=level)
    (job,) = node.create()
    node.fire()
    node.do(SetLevel(level=level + 1))
    node.do(DeleteJob(job=job))
    node.tick()
    node.machine.commit()
    assert (node.table("executions"), node.table("execution_index")) == ([], [])
    node.machine.close()


def test_the_level_survives_a_restart_and_is_part_of_a_snapshot(first: Node, tmp_path: Path) -> None:
    first.do(RISE)
    first.machine.commit()
    first.reopen()
    write_snapshot(first.machine, tmp_path / "copy")
    with read_copy(tmp_path / "copy") as copy:
        assert first.machine.level == level_of(copy) == levels.HIGHEST
    other = Node(tmp_path / "other", level=levels.LOWEST)
    other.machine.install_snapshot(tmp_path / "copy")
    assert other.machine.level == levels.HIGHEST
    other.machine.close()


def test_a_node_stops_at_a_level_that_it_cannot_run(node: Node) -> None:
    with pytest.raises(OtherFormat, match=r"install raftsched 9\.0\.0 or later"):
        node.do(SetLevel(level=levels.HIGHEST + 1, release="9.0.0"))
    assert node.machine.level == levels.HIGHEST
