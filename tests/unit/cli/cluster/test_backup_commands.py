"""Tests the checks that `cluster backup`, `restore` and `repair` make before they call a cluster or change files."""

import errno
import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from raftsched.cli.node.data_directory import claimed
from raftsched.node.identity import RESTORING
from raftsched.store.files.backup_file import backup_chunks, describe
from raftsched.store.meta.meta_rows import StateRow
from tests.unit.cli.cluster.backup_support import backup_of


@pytest.mark.suite("long")
def test_a_terminated_backup_leaves_no_file(tmp_path: Path) -> None:
    program = (
        "import pathlib, signal; from raftsched.cli.cluster.backup_commands import write_backup;"
        "write_backup(pathlib.Path('b'), map(signal.raise_signal, [signal.SIGTERM]))"
    )
    assert subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=False).returncode == -signal.SIGTERM
    assert not [*tmp_path.iterdir()]


def test_a_directory_that_is_not_there_is_named(tmp_path: Path) -> None:
    file = tmp_path / "none" / "b"
    result = CliRunner().invoke(main, ["cluster", "backup", str(file), "--node", "127.0.0.1:1"])
    assert result.exit_code == 2, result.output
    assert f"there is no directory {file.parent} to write b to" in " ".join(result.stderr.split())
    assert not file.parent.exists()


@pytest.mark.parametrize("command", [("repair",), ("restore", "no-backup", "--id", "1", "--cluster-id", "new")])
def test_json_may_be_asked_for_before_the_command(command: tuple[str, ...], tmp_path: Path) -> None:
    result = CliRunner().invoke(main, ["--json", *command, "--data", str(tmp_path / "data")])
    assert result.exit_code == 1
    assert json.loads(result.stderr)["exit_code"] == 1


@pytest.mark.parametrize(("command", "code"), [(("repair", "--data"), 1), (("cluster", "backup"), 2)])
def test_an_inaccessible_directory_is_reported_in_one_line(
    command: tuple[str, ...], code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refused(path: Path) -> bool:
        raise PermissionError(errno.EACCES, "Permission denied", str(path))

    # The permission error is faked, because tests may run as root, who can enter any directory.
    monkeypatch.setattr(Path, "exists", refused)
    result = CliRunner().invoke(main, [*command, str(tmp_path / "closed")])
    assert (result.exit_code, type(result.exception)) == (code, SystemExit)
    assert "Permission denied" in result.stderr


def test_a_failed_restore_leaves_the_directory_without_an_owner(tmp_path: Path) -> None:
    wrong, right = (
        backup_of(StateRow(applied_index=7), tmp_path, "wrong"),
        backup_of(StateRow(applied_index=1), tmp_path, "right"),
    )
    command = ["restore", "--data", str(tmp_path / "data"), "--cluster-id", "new"]
    assert CliRunner().invoke(main, [*command, "--id", "1", str(wrong)]).exit_code == 1
    result = CliRunner().invoke(main, [*command, "--id", "2", str(right)])
    assert result.exit_code == 0, result.output
    with claimed(tmp_path / "data", 2, "new"):
        assert (tmp_path / "data" / "state").exists()


def test_an_interrupted_restore_blocks_the_node_until_it_is_repeated(tmp_path: Path) -> None:
    """If the node started empty, it could bootstrap a new cluster without the jobs that were to be restored."""
    right, data = backup_of(StateRow(applied_index=1), tmp_path, "right"), tmp_path / "data"
    (data / RESTORING).mkdir(parents=True)
    command = ["--id", "1", "--cluster-id", "new", "--data", str(data)]
    result = CliRunner().invoke(main, ["node", *command, "--listen", "127.0.0.1:7101", "--insecure"])
    assert result.exit_code == 1
    assert "repeat raftsched restore" in result.stderr
    restored = CliRunner().invoke(main, ["restore", *command, str(right)])
    assert (restored.exit_code, "OPEN: every caller may do everything" in restored.stdout) == (0, True)
    with claimed(data, 1, "new"):
        assert not (data / RESTORING).exists()


@pytest.mark.parametrize("left", ["log", "state", "damaged.txt", "node.json"])
def test_a_restore_refuses_a_directory_with_another_nodes_files(left: str, tmp_path: Path) -> None:
    """A leftover corruption note would stop the new node, and advise the operator to discard the restored state."""
    (tmp_path / "copy").write_bytes(b"state")
    header = describe(StateRow(applied_index=1), size=5, cluster_id="old", node=1, version="0")
    (tmp_path / "b").write_bytes(b"".join(backup_chunks(header, [(tmp_path / "copy").read_bytes()])))
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / left).touch()
    command = ["restore", str(tmp_path / "b"), "--data", str(tmp_path / "data"), "--id", "1", "--cluster-id", "new"]
    result = CliRunner().invoke(main, command)
    assert result.exit_code == 1
    assert f"holds a {left} already" in result.stderr
    assert [path.name for path in (tmp_path / "data").iterdir()] == [left]


def test_a_backup_from_a_node_without_data_is_not_restored(tmp_path: Path) -> None:
    file, data = backup_of(StateRow(), tmp_path, "empty"), tmp_path / "data"
    result = CliRunner().invoke(main, ["restore", str(file), "--data", str(data), "--id", "1", "--cluster-id", "new"])
    assert (result.exit_code, data.exists()) == (1, False)
    assert "had none of the cluster's data" in " ".join(result.stderr.split())
