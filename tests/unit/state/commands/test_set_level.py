from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched.internal.v1.command_pb2 import DeleteJob, SetLevel
from raftsched.model import levels
from raftsched.model.errors import InvalidField, OtherFormat
from raftsched.store import keys
from raftsched.store.environment import level_of, read_copy
from raftsched.store.meta import meta_keys
from tests.snapshots import write_snapshot
from tests.unit.state.support.machines import Node


@pytest.fixture
def first(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path / "first", level=1)
    yield node
    node.machine.close()


def test_the_level_rises_one_at_a_time_and_never_falls(first: Node) -> None:
    first.refused(InvalidField, SetLevel(level=3))
    first.do(SetLevel(level=2, release="0.2.0"))
    risen = first.dump()
    first.batch(SetLevel(level=2, release="other"), SetLevel(level=1))
    assert (first.machine.level, first.dump()) == (2, risen)


def test_the_rise_to_level_3_begins_no_migration_of_level_2_again(first: Node) -> None:
    (old,) = first.create()
    first.do(SetLevel(level=2, release="0.2.0"))
    first.create()
    before = {table: first.table(table) for table in ("feed", "stored_counts", "execution_index")}
    first.do(SetLevel(level=3, release="0.3.0"))
    assert first.machine.level == 3
    assert dict(first.table("meta"))[meta_keys.META_LAST_JOB_OF_LEVEL_1] == keys.pack_id(old)
    assert {table: first.table(table) for table in before} == before


@pytest.mark.parametrize("level", range(levels.LEVEL_2, levels.HIGHEST))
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
    first.do(SetLevel(level=2, release="0.2.0"))
    first.machine.commit()
    first.reopen()
    write_snapshot(first.machine, tmp_path / "copy")
    with read_copy(tmp_path / "copy") as copy:
        assert first.machine.level == level_of(copy) == 2
    other = Node(tmp_path / "other", level=1)
    other.machine.install_snapshot(tmp_path / "copy")
    assert other.machine.level == 2
    other.machine.close()


def test_a_node_stops_at_a_level_that_it_cannot_run(node: Node) -> None:
    with pytest.raises(OtherFormat, match=r"install raftsched 9\.0\.0 or later"):
        node.do(SetLevel(level=levels.HIGHEST + 1, release="9.0.0"))
    assert node.machine.level == levels.HIGHEST
