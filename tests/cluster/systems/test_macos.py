"""Nodes, workers and the test kit run on an imitation of macOS."""

from pathlib import Path

import pytest

from raftsched.client import SyncClient
from tests.cluster.processes import free_ports
from tests.cluster.systems.computer import Computer
from tests.waiting import DEADLINE_S, until

STORAGE = """
import os, resource
from pathlib import Path
from raftsched.common import system
from raftsched.node.open_files import raise_open_files_limit
from raftsched.store.files import disk_space, durable

disk_space.allocate(file := Path("ballast"), 1 << 20)
assert file.stat().st_size == disk_space.allocated_bytes(file) == 1 << 20
with file.open("r+b", buffering=0) as opened:
    opened.write(b"x" * (3 << 16))
    system.punch_hole(opened.fileno(), 1 << 16, 1 << 16)
assert file.read_bytes()[: 3 << 16] == b"x" * (1 << 16) + bytes(1 << 16) + b"x" * (1 << 16)
durable.write_file(Path("note"), "text")

resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
assert raise_open_files_limit() == resource.getrlimit(resource.RLIMIT_NOFILE)[0] > 256
"""
TEST_KIT = """
from mail import app, welcome
from raftsched.testing import LocalCluster

with LocalCluster(app) as cluster:
    sent = welcome.send("Ada")
    cluster.run_until_idle()
    assert sent.result() == "hello, Ada"
"""
PEER_PORT = """
import socket, struct, sys
from raftsched.raft.peer_connection import PeerConnection
from raftsched.raft.peer_handshake import PeerListener
from raftsched.common import system

listener = PeerListener(sys.argv[1], auth_methods=tuple, on_inbound=print)
listener.open()
listener.close()

with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as dialed:
    with server.accept()[0] as accepted:
        accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    assert system.wait_for_socket(dialed.fileno(), 10, to_write=False)
    try:
        PeerConnection(dialed).receive_blocking()
    except ConnectionResetError:
        print("reset")
"""
# The command needs time to clean up after SIGTERM.
COMMAND = "(trap 'sleep 0.2; touch {0}/cleaned; exit' TERM; touch {0}/started; while :; do sleep 0.05; done); true"


@pytest.fixture
def mac(tmp_path: Path) -> Computer:
    return Computer.imitating("darwin", tmp_path)


def test_storage_calls_and_the_test_kit_work(mac: Computer) -> None:
    mac.run("-c", STORAGE + TEST_KIT)


def test_the_peer_port_closes_and_a_reset_is_reported_as_one(mac: Computer) -> None:
    (port,) = free_ports(1)
    assert mac.run("-c", PEER_PORT, f"127.0.0.1:{port}") == "reset\n"


def test_dev_runs_process_and_shell_handlers(mac: Computer) -> None:
    (port,) = free_ports(1)
    arguments = ("dev", "--nodes=1", f"--base-port={port}", "--worker=heavy:app", "--shell")
    with mac.running("-m", "raftsched", *arguments) as dev:
        try:
            with SyncClient([f"127.0.0.1:{port}"], timeout_s=2 * DEADLINE_S) as client:
                jobs = [client.create("heavy.process_id", payload={}, queue="heavy") for _ in range(2)]
                # Each process exceeds max_memory.
                assert len({client.wait_result(job, 2 * DEADLINE_S) for job in jobs}) == 2
                job = client.create("shell.run", payload={"command": COMMAND.format(mac.directory)}, queue="shell")
                until((mac.directory / "started").exists, "the command starts")
                client.cancel_execution(next(iter(client.executions(job.id))).id)
                until((mac.directory / "cleaned").exists, "the command cleans up")
        finally:
            assert dev.terminate(DEADLINE_S) == 0
    log = (mac.directory / "raftsched-dev" / "logs" / "node-1.log").read_text()
    assert "Traceback" not in log
    assert "cannot reserve" not in log
