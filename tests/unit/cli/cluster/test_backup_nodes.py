"""Tests which node `raftsched cluster backup` chooses to make the backup."""

import json
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest
from click.testing import CliRunner
from grpc_status import rpc_status

from raftsched.api.calls.errors import status_of
from raftsched.cli.main import main
from raftsched.model.errors import DiskFull
from raftsched.store.files.backup_file import backup_chunks, describe
from raftsched.store.meta.meta_rows import StateRow
from raftsched.v1 import cluster_pb2
from tests.unit.cli.fake_node import FakeNode
from tests.waiting import DEADLINE_S

LEADER = 1


class Node(FakeNode):
    """A fake node that lists `nodes` as the members, and streams `backup` unless its disk is full."""

    def __init__(self, backup: Path) -> None:
        self.nodes: list[Node] = []
        self.is_full = False
        self.is_asked, self.may_respond = threading.Event(), threading.Event()
        self.may_respond.set()
        self.applied_index = 0
        self._backup = backup
        super().__init__()

    def GetStatus(
        self, _request: cluster_pb2.GetStatusRequest, _context: grpc.ServicerContext
    ) -> cluster_pb2.GetStatusResponse:
        nodes = [cluster_pb2.Node(id=number, address=node.address) for number, node in enumerate(self.nodes, 1)]
        own = self.nodes.index(self) + 1
        return cluster_pb2.GetStatusResponse(node=own, leader=LEADER, nodes=nodes, applied_index=self.applied_index)

    def Backup(
        self, _request: cluster_pb2.BackupRequest, context: grpc.ServicerContext
    ) -> Iterator[cluster_pb2.BackupResponse]:
        if self.is_full:
            context.abort_with_status(rpc_status.to_status(status_of(DiskFull())))
        self.is_asked.set()
        assert self.may_respond.wait(DEADLINE_S)
        header = describe(
            StateRow(applied_index=1), size=self._backup.stat().st_size, cluster_id="c", node=1, version="0"
        )
        for piece in backup_chunks(header, [self._backup.read_bytes()]):
            yield cluster_pb2.BackupResponse(data=piece)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[Node]]:
    (tmp_path / "state").write_bytes(b"state")
    with ExitStack() as stack:
        made = [Node(tmp_path / "state") for _ in range(3)]
        for node in made:
            stack.callback(node.stop)
            node.nodes = made
        yield made


def backup(file: Path, asked: list[Node], *arguments: str) -> str:
    """Runs the backup command, and returns the address of the node that made the backup."""
    known = {"RAFTSCHED_NODES": " ".join(node.address for node in asked)}
    result = CliRunner().invoke(main, ["cluster", "backup", "--json", str(file), *arguments], env=known)
    assert result.exit_code == 0, result.output
    assert file.exists()
    assert ("may even have been removed" in result.stderr) == ("--without-quorum" in arguments)
    return str(json.loads(result.stdout)["from"])


def test_the_next_node_makes_the_backup_if_a_disk_is_full(nodes: list[Node], tmp_path: Path) -> None:
    nodes[1].is_full = True
    assert backup(tmp_path / "b", nodes[1:]) == nodes[2].address


def test_full_disks_on_all_nodes_are_reported_and_leave_no_file(nodes: list[Node], tmp_path: Path) -> None:
    for node in nodes:
        node.is_full = True
    known = {"RAFTSCHED_NODES": " ".join(node.address for node in nodes)}
    result = CliRunner().invoke(main, ["--json", "cluster", "backup", str(tmp_path / "b")], env=known)
    assert result.exit_code == 1
    assert json.loads(result.stderr)["error"]["reason"] == "DISK_FULL"
    assert [path.name for path in tmp_path.iterdir()] == ["state"]


def test_the_leader_makes_the_backup_only_if_no_follower_can(nodes: list[Node], tmp_path: Path) -> None:
    assert backup(tmp_path / "first", nodes) == nodes[1].address
    nodes[1].is_full = nodes[2].is_full = True
    assert backup(tmp_path / "second", nodes) == nodes[0].address


def test_the_only_given_node_makes_the_backup_even_if_it_leads(nodes: list[Node], tmp_path: Path) -> None:
    assert backup(tmp_path / "b", nodes, "--node", nodes[0].address) == nodes[0].address


@pytest.mark.suite("long")
def test_a_concurrent_backup_does_not_overwrite_a_finished_one(nodes: list[Node], tmp_path: Path) -> None:
    file, slow = tmp_path / "b", nodes[1]
    slow.may_respond.clear()
    command = [sys.executable, "-m", "raftsched.cli.main", "cluster", "backup", str(file), "--node", slow.address]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as late:
        assert slow.is_asked.wait(DEADLINE_S)
        backup(file, nodes[2:])
        complete = file.stat()
        slow.may_respond.set()
        _, reported = late.communicate(timeout=DEADLINE_S)
    assert (file.stat().st_ino, file.stat().st_mtime_ns) == (complete.st_ino, complete.st_mtime_ns)
    assert late.returncode == 1
    assert "is left unchanged" in " ".join(reported.split())
    assert file.stat().st_mode & 0o777 == 0o600
    assert {path.name for path in tmp_path.iterdir()} == {"b", "state"}


def test_without_a_quorum_the_most_up_to_date_node_makes_the_backup(nodes: list[Node], tmp_path: Path) -> None:
    nodes[0].applied_index, nodes[1].applied_index, nodes[2].applied_index = 7, 8, 9
    nodes[2].stop()
    assert backup(tmp_path / "b", nodes, "--without-quorum") == nodes[1].address
