"""Interrupts a restore at every step. No other node may take the directory over, and the next restore must succeed."""

import errno
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from raftsched.cli.node.data_directory import claimed
from raftsched.cli.printing.exit_codes import Failure
from raftsched.store.environment import Store
from raftsched.store.meta.meta_rows import StateRow
from tests.unit.cli.cluster.backup_support import backup_of
from tests.unit.node.interrupted_disk import Disk, Interruption


def restored(backup: Path, data_dir: Path) -> bool:
    command = ["restore", str(backup), "--data", str(data_dir), "--id", "1", "--cluster-id", "new"]
    result = CliRunner().invoke(main, command)
    assert isinstance(result.exception, SystemExit | None), result.exception
    return result.exit_code == 0


def can_start(data_dir: Path, node_id: int, cluster_id: str) -> bool:
    try:
        with claimed(data_dir, node_id, cluster_id):
            return True
    except Failure:
        return False


def holds_the_state(data_dir: Path) -> bool:
    if not (data_dir / "state").exists():
        return False
    store = Store(data_dir / "state")
    with store.read() as view:
        index = view.state().applied_index
    store.close()
    return index > 1


@pytest.mark.parametrize("end", ["killed", "loses power", "full", "read-only"])
def test_no_step_of_a_restore_leaves_a_directory_that_another_node_takes_over(end: str, tmp_path: Path) -> None:
    backup = backup_of(StateRow(applied_index=1), tmp_path, "backup")
    refusal = {"full": errno.ENOSPC, "read-only": errno.EROFS}.get(end, 0)
    at = 0
    while True:
        at += 1
        directory = tmp_path / f"step {at}"
        directory.mkdir()
        disk, data_dir = Disk(directory, tmp_path / f"aside {at}"), directory / "data"
        interruption, is_done = Interruption(at, disk, refusal), False
        with interruption.watching():
            is_done = restored(backup, data_dir)
        if end == "loses power":
            disk.lose_power()
        if is_done:
            assert holds_the_state(data_dir), at
        if holds_the_state(data_dir):
            assert not can_start(data_dir, 1, "old"), at
            assert can_start(data_dir, 1, "new"), at
        else:
            # A partial restore is either removed entirely, or cannot be mistaken for a new node's directory.
            copy = tmp_path / f"copy {at}"
            shutil.copytree(directory, copy)
            assert not (can_start(copy / "data", 1, "old") and any(data_dir.glob("state*"))), at
            assert restored(backup, data_dir), at
            assert can_start(data_dir, 1, "new"), at
        if not interruption.has_happened:
            break
    assert at > 10
