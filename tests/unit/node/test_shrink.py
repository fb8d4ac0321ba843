"""`raftsched shrink` makes a stopped node's state file smaller, and no interruption of it loses a row."""

import errno
import itertools
import json
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftsched.cli.main import main
from raftsched.cli.node.data_directory import locked
from raftsched.node import corruption_note
from raftsched.store.content import content_hash
from raftsched.store.environment import STAGED_NAME, Store
from tests.unit.node.engines import open_engine, run_until
from tests.unit.node.interrupted_disk import Disk, Interruption


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """The directory of a stopped node, whose state file consists mostly of free pages."""
    directory = tmp_path / "data"
    engine = open_engine(directory, new_cluster=True)
    run_until(engine, lambda: engine.machine.applied_index > 0)
    engine.close(commit=True)
    (directory / "node.json").write_text("{}")
    with closing(Store(directory / "state")) as store:
        for size in (2 << 20, 10):
            store.put(store.tables.payloads, b"payload", bytes(size))
            store.commit()
    return directory


def shrink(data_dir: Path) -> Result:
    result = CliRunner().invoke(main, ["shrink", "--data", str(data_dir), "--json"])
    assert isinstance(result.exception, SystemExit | None), result.exception
    return result


def content(data_dir: Path) -> tuple[bytes, int]:
    with closing(Store(data_dir / "state")) as store, store.read() as view:
        return content_hash(view)


def test_the_file_keeps_its_rows_and_its_owner_and_the_node_continues(data_dir: Path) -> None:
    data, before, owner = data_dir / "state" / "data.mdb", content(data_dir), os.getuid() or 12_345
    os.chown(data, owner, -1)
    data.chmod(0o600)
    sizes = json.loads(shrink(data_dir).stdout)
    assert sizes["after_bytes"] < sizes["before_bytes"] / 10
    assert (content(data_dir), data.stat().st_uid, data.stat().st_mode & 0o777) == (before, owner, 0o600)
    engine = open_engine(data_dir)
    last = engine.replica.last_log_index
    run_until(engine, lambda: engine.machine.applied_index > last)
    engine.close(commit=True)


@pytest.mark.suite("long")
def test_a_running_or_corrupt_node_is_refused(data_dir: Path) -> None:
    with locked(data_dir):
        assert "another process uses" in shrink(data_dir).stderr
    corruption_note.write(data_dir, "differs from the majority")
    assert "differs from the majority" in shrink(data_dir).stderr


@pytest.mark.suite("long")
@pytest.mark.parametrize("end", ["killed", "loses power", "full"])
def test_no_interruption_loses_a_row_or_leaks_the_copy(data_dir: Path, tmp_path: Path, end: str) -> None:
    before = content(data_dir)
    for at in itertools.count(1):
        directory = shutil.copytree(data_dir, tmp_path / f"step {at}")
        disk = Disk(directory, tmp_path / f"aside {at}")
        interruption = Interruption(at, disk, errno.ENOSPC if end == "full" else 0)
        with interruption.watching():
            shrink(directory)
        if end == "loses power":
            disk.lose_power()
        assert content(directory) == before, at
        assert not (directory / "state" / STAGED_NAME).exists(), at
        if not interruption.has_happened:
            break
    assert at > 5
    assert (directory / "state" / "data.mdb").stat().st_size < 1 << 20
