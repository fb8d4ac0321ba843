from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import StoreCorrupt
from raftsched.store.meta import meta_keys, meta_rows
from tests.snapshots import write_snapshot
from tests.unit.state.support.machines import Node

FIRST, SECOND = b"\x0a\x04\x08\x01\x18\x01", b"\x0a\x04\x08\x02\x18\x01"


def change(node: Node, content: bytes) -> None:
    node.apply(command_pb2.Entry(now_ms=node.now_ms, membership=content).SerializeToString())


def test_the_newest_membership_is_kept_with_the_index_of_its_entry(node: Node) -> None:
    assert node.machine.membership == (0, b"")
    change(node, FIRST)
    assert node.machine.membership == (1, FIRST)
    node.create()
    assert node.machine.membership == (1, FIRST)
    change(node, SECOND)
    assert node.machine.membership == (3, SECOND)


def test_a_committed_membership_survives_a_restart(node: Node) -> None:
    change(node, FIRST)
    node.machine.commit()
    change(node, SECOND)
    node.reopen()
    assert node.machine.membership == (1, FIRST)


def test_the_membership_is_part_of_a_snapshot(node: Node, tmp_path: Path) -> None:
    change(node, FIRST)
    node.machine.commit()
    write_snapshot(node.machine, tmp_path / "copy")
    other = Node(tmp_path / "other", node_id=2)
    other.machine.install_snapshot(tmp_path / "copy")
    assert other.machine.membership == (1, FIRST)
    other.machine.close()


def test_nodes_with_different_memberships_have_different_digests(node: Node, tmp_path: Path) -> None:
    other = Node(tmp_path / "other")
    change(node, FIRST)
    change(other, SECOND)
    assert node.machine.digest != other.machine.digest
    other.machine.close()


def test_a_truncated_membership_row_is_reported_as_corruption(tmp_path: Path) -> None:
    node = Node(tmp_path)
    assert meta_rows.unpack_membership(meta_rows.pack_membership(7, FIRST)) == (7, FIRST)
    with pytest.raises(StoreCorrupt, match="membership"):
        meta_rows.unpack_membership(bytes(8))
    change(node, FIRST)
    node.store.put(node.store.tables.meta, meta_keys.META_MEMBERSHIP, b"short")
    node.machine.commit()
    with pytest.raises(StoreCorrupt):
        node.reopen()
    node.store.close()
