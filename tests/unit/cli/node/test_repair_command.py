"""Tests when operators are advised to repair a node, and when `raftsched repair` refuses to."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from raftsched.cli.node import command as node_command
from raftsched.cli.node.data_directory import claimed
from raftsched.model import levels
from raftsched.node import corruption_note
from raftsched.store.environment import Store


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """The data directory of node 1, which is stopped."""
    with claimed(tmp_path, 1, "raftsched"):
        Store(tmp_path / "state").close()
    return tmp_path


def test_no_repair_is_advised_for_another_releases_files(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(levels, "HIGHEST", 0)
    monkeypatch.setattr(node_command, "_run", lambda config: Store(config.data_dir / "state"))
    monkeypatch.setattr(node_command, "configure_logging", lambda *_, **__: None)
    node = ("node", "--id", "1", "--listen", "127.0.0.1:7101")
    for command in (("repair",), node, (*node, "--insecure")):
        result = CliRunner().invoke(main, [*command, "--data", str(data_dir)])
        assert result.exit_code == 1
        assert "run a release that reads these files" in result.stderr
        assert "raftsched repair" not in result.stderr
    assert (data_dir / "state" / "data.mdb").exists()


def test_a_check_reports_a_recorded_divergence(data_dir: Path) -> None:
    """The node has recorded in a note that it differs from the others, and refuses to start."""
    command = ["repair", "--check", "--data", str(data_dir)]
    assert CliRunner().invoke(main, command).exit_code == 0
    corruption_note.write(data_dir, "it differs from the others")
    result = CliRunner().invoke(main, command)
    assert result.exit_code == 1
    assert "says: it differs from the others" in result.stdout
