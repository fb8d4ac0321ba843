"""Tests the message of `raftsched node` after a fatal error."""

import sys
from pathlib import Path

import lmdb
import pytest
from click.testing import CliRunner

from raftsched.api.run import Node
from raftsched.cli.main import main
from raftsched.cli.node import command as node_command
from raftsched.model.errors import StoreCorrupt

FULL = lmdb.DiskError("mdb_txn_commit: No space left on device")


@pytest.mark.parametrize(
    ("error", "is_corruption"),
    [
        (FULL, False),
        # LMDB reports this error when the disk fills up in the middle of a write.
        (lmdb.Error("mdb_txn_commit: Input/output error"), False),
        (StoreCorrupt("state: no LMDB file"), True),
    ],
)
def test_a_full_disk_is_reported_in_one_line_and_not_as_corruption(
    error: Exception, is_corruption: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def stop(_node: Node) -> None:
        raise error

    monkeypatch.setattr(Node, "run", stop)
    monkeypatch.setattr(node_command, "configure_logging", lambda *_, **__: None)
    monkeypatch.setattr(sys, "setswitchinterval", lambda _interval_s: None)
    command = ["node", "--id", "1", "--data", str(tmp_path), "--listen", "127.0.0.1:7101", "--insecure"]
    result = CliRunner().invoke(main, command)
    assert (result.exit_code, type(result.exception)) == (1, SystemExit)
    assert ("raftsched repair" in result.stderr) == is_corruption
    assert ("MiB are free" in result.stderr) != is_corruption
