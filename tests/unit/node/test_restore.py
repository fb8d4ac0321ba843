"""Restoring a backup as the state of a new cluster's node, and what a failed restore leaves behind."""

import dataclasses
from pathlib import Path

import lmdb
import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import FeedPositionLost, StoreCorrupt
from raftsched.node.identity import NAME, RESTORING, Identity
from raftsched.node.restore import restore
from raftsched.node.upgrade import set_level_command
from raftsched.state.machine import Machine
from raftsched.state.queries.feed import check_position
from raftsched.store import keys
from raftsched.store.environment import Store
from raftsched.store.files.backup_file import backup_chunks, describe
from raftsched.v1.access_pb2 import ACCESS_MODE_OPEN
from tests.snapshots import write_snapshot
from tests.unit.node.engines import open_engine, run_until

OWNER = Identity("new", 1)
NODES = [command_pb2.Member(node=number, address=f"old:{number}", voter=True) for number in (1, 2, 3)]


def applied(path: Path) -> Machine:
    """Returns a committed state with members, shard assignments and a worker session."""
    machine = Machine(Store(path), node_id=1)
    members = command_pb2.Entry(now_ms=5, membership=command_pb2.Membership(members=NODES).SerializeToString())
    members.commands.extend(map(set_level_command, range(levels.FIRST + 1, levels.LOWEST + 1)))
    machine.apply_entry(1, 1, members.SerializeToString())
    commands = [
        command_pb2.Command(assign_shards=command_pb2.AssignShards(owners=[2] * keys.SHARDS)),
        command_pb2.Command(open_session=command_pb2.OpenSession(worker="w", queues=["q"], ttl_ms=9_000)),
    ]
    entry = command_pb2.Entry(now_ms=6, commands=[command.SerializeToString() for command in commands])
    machine.apply_entry(2, 4, entry.SerializeToString())
    machine.commit()
    return machine


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    machine = applied(tmp_path / "old")
    assert machine.membership[0] == 1
    copy = tmp_path / "copy"
    with Store.read(machine._store) as view:
        state = view.state()
    write_snapshot(machine, copy)
    machine.close()
    header = describe(state, size=copy.stat().st_size, cluster_id="old", node=1, version="0")
    path = tmp_path / "backup"
    path.write_bytes(b"".join(backup_chunks(header, [copy.read_bytes()])))
    other = dataclasses.replace(header, index=3)
    (tmp_path / "other").write_bytes(b"".join(backup_chunks(other, [copy.read_bytes()])))
    return path


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    (tmp_path / "new").mkdir()
    return tmp_path / "new"


def test_a_restored_state_is_the_old_one_without_the_old_nodes(backup: Path, data_dir: Path) -> None:
    header, contents = restore(backup, data_dir, OWNER)
    assert contents.access_mode == ACCESS_MODE_OPEN
    machine = Machine(Store(data_dir / "state"), node_id=1)
    assert (machine.applied_term, machine.digest.hex()) == (4, header.digest)
    assert machine.membership == (0, b"")
    assert set(machine.shard_owners) == {0}
    assert len(machine.sessions) == 1
    machine.close()


def test_a_position_in_the_old_change_feed_is_reported_as_lost(backup: Path, data_dir: Path) -> None:
    header = restore(backup, data_dir, OWNER).header
    machine = Machine(Store(data_dir / "state"), node_id=1)
    check_position(machine.view(), machine.applied_index)
    with pytest.raises(FeedPositionLost):
        check_position(machine.view(), header.index + 1)
    machine.close()


def test_indexes_continue_beyond_those_that_the_old_cluster_wrote_after_the_backup(
    backup: Path, data_dir: Path, tmp_path: Path
) -> None:
    old = Machine(Store(tmp_path / "old"), node_id=1)
    for index in range(3, 100):
        old.apply_entry(index, 4, b"")
    restore(backup, data_dir, OWNER)
    new = Machine(Store(data_dir / "state"), node_id=1)
    # Clients read at or after the last index that they saw, and fencing tokens grow with the index.
    assert new.applied_index > old.applied_index
    old.close()
    new.close()


@pytest.mark.parametrize("later_s", [0.5, 600])
def test_indexes_continue_beyond_those_of_an_earlier_restore_of_the_same_backup(
    backup: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, later_s: float
) -> None:
    def restored(name: str, now_s: float) -> int:
        monkeypatch.setattr("time.time", lambda: now_s)
        directory = tmp_path / name
        directory.mkdir()
        restore(backup, directory, Identity(name, 1))
        machine = Machine(Store(directory / "state"), node_id=1)
        machine.close()
        return machine.applied_index

    now_s = 1_790_000_000
    first, second = restored("first", now_s), restored("second", now_s + later_s)
    # The margin covers the writes of the first cluster, at a thousand entries per second.
    assert second > first + 1_000 * later_s
    # The index also jumps if the clock is not set.
    assert restored("third", 0) > 1_000_000


def test_a_restored_directory_holds_nothing_else(backup: Path, data_dir: Path) -> None:
    restore(backup, data_dir, OWNER)
    assert sorted(path.relative_to(data_dir).as_posix() for path in data_dir.rglob("*")) == [
        *(NAME, "state", "state/data.mdb")
    ]


def test_what_an_interrupted_restore_left_is_replaced(backup: Path, data_dir: Path) -> None:
    (data_dir / RESTORING).mkdir()
    (data_dir / RESTORING / "data.mdb").write_bytes(b"half")
    restore(backup, data_dir, OWNER)
    assert {path.name for path in data_dir.iterdir()} == {NAME, "state"}


def test_a_corrupt_backup_leaves_the_directory_unchanged(backup: Path, data_dir: Path) -> None:
    data = bytearray(backup.read_bytes())
    data[len(data) // 2] ^= 1
    backup.write_bytes(data)
    with pytest.raises(StoreCorrupt, match="its checksum differs"):
        restore(backup, data_dir, OWNER)
    assert list(data_dir.iterdir()) == []


def test_a_header_that_does_not_match_the_state_is_refused(backup: Path, data_dir: Path) -> None:
    with pytest.raises(StoreCorrupt, match="does not match its header"):
        restore(backup.with_name("other"), data_dir, OWNER)
    assert list(data_dir.iterdir()) == []


def test_a_disk_that_is_full_when_the_state_is_changed_is_named_and_the_directory_left_as_it_was(
    backup: Path, data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_store: Store) -> None:
        raise lmdb.DiskError("mdb_txn_commit: No space left on device")

    monkeypatch.setattr(Store, "commit", fail)
    with pytest.raises(OSError, match=f"{RESTORING} cannot be used: .*No space left on device"):
        restore(backup, data_dir, OWNER)
    assert list(data_dir.iterdir()) == []


@pytest.mark.suite("long")
def test_a_single_restored_node_leads_although_it_may_bootstrap_no_cluster(backup: Path, data_dir: Path) -> None:
    restore(backup, data_dir, OWNER)
    engine = open_engine(data_dir, new_cluster=False)
    assert engine.view().has_cluster_state
    run_until(engine, lambda: engine.machine.level == levels.HIGHEST)
    assert engine.replica.is_leader
    engine.close(commit=False)
