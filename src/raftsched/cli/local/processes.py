"""Child processes of `dev` and `demo`: real nodes and workers, each with a log file, started and ended one by one."""

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from raftsched.raft.peer_connection import peer_address, split_address


class ProcessEnded(Exception):
    """A process that should be running has ended; the message names it, its status and its log."""


class Child:
    """One child process. Its output goes to `log_path`, appended over restarts.

    It gets a session of its own: Ctrl-C in the terminal reaches the parent only, which then ends the children in order.
    """

    def __init__(
        self, name: str, arguments: Sequence[str], log_path: Path, environment: Mapping[str, str] | None = None
    ):
        self.name = name
        self.log_path = log_path
        self._command = [sys.executable, "-m", "raftsched.cli.main", *arguments]
        # The user's settings for other clusters do not apply to this one.
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("RAFTSCHED_")}
        # Handlers' output should reach the log at once.
        self._environment = {**inherited, "PYTHONUNBUFFERED": "1", **(environment or {})}
        self._process: subprocess.Popen[bytes] | None = None
        self._killed = False

    @property
    def pid(self) -> int:
        return self._running().pid

    @property
    def alive(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def start(self) -> None:
        self.log_path.parent.mkdir(parents=True, exist_ok=True)
        with self.log_path.open("ab") as log:
            self._process = subprocess.Popen(
                self._command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                env=self._environment,
                start_new_session=True,
            )
        self._killed = False

    def check(self) -> None:
        """Raises ProcessEnded if it has ended, unless `kill` did that."""
        status = self._running().poll()
        if status is not None and not self._killed:
            how = f"{self.name} ended by itself ({describe_status(status)})"
            raise ProcessEnded(f"{how}; the end of {self.log_path}:\n{self._log_tail()}")

    def kill(self) -> None:
        """kill -9, and waits until it is gone."""
        self._killed = True
        self._running().kill()
        self._running().wait()

    def terminate(self) -> None:
        """SIGTERM; returns at once."""
        if self.alive:
            self._running().send_signal(signal.SIGTERM)

    def wait(self, deadline: float) -> int | None:
        """The child's exit status; None when the child still runs at `deadline` (time.monotonic)."""
        try:
            return self._running().wait(max(0.0, deadline - time.monotonic()))
        except subprocess.TimeoutExpired:
            return None

    def _running(self) -> subprocess.Popen[bytes]:
        if self._process is None:
            raise RuntimeError(f"{self.name} was not started")
        return self._process

    def _log_tail(self) -> str:
        with self.log_path.open("rb") as log:
            log.seek(max(0, self.log_path.stat().st_size - 2_000))
            return log.read().decode(errors="replace").strip()


def end_children(children: Sequence[Child], grace_s: float) -> list[str]:
    """SIGTERM to all, in order, SIGKILL to those left after `grace_s`; names the processes that ended badly."""
    complaints = []
    deadline = time.monotonic() + grace_s
    for child in children:
        child.terminate()
    for child in children:
        status = child.wait(deadline)
        if status is None:
            child.kill()
            complaints.append(f"{child.name} did not drain within {grace_s:.0f} s and was killed; see {child.log_path}")
        elif status not in (0, -signal.SIGTERM):
            # A child that SIGTERM ends had not begun to listen for it, and had nothing to drain.
            complaints.append(f"{child.name} ended with {describe_status(status)}; see {child.log_path}")
    return complaints


def describe_status(status: int) -> str:
    """A Popen return code in words."""
    if status >= 0:
        return f"exit status {status}"
    try:
        return f"killed by {signal.Signals(-status).name}"
    except ValueError:
        return f"killed by signal {-status}"


def free_ports(count: int) -> list[int]:
    """Ports of 127.0.0.1 at which nodes could have served a moment ago."""
    ports: set[int] = set()
    while len(ports) < count:
        with socket.socket() as one:
            one.bind(("127.0.0.1", 0))
            port = one.getsockname()[1]
        if taken_port(f"127.0.0.1:{port}") is None:
            ports.add(port)
    return list(ports)


def taken_port(address: str) -> int | None:
    """A port that a node at HOST:PORT needs and another process has; None if the node could start now."""
    for host, port in (split_address(address), peer_address(address)):
        with socket.socket() as one:
            # Nodes set this option too, so connections of an ended process do not count.
            one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                one.bind((host, port))
            except OSError:
                return port
    return None


def node_arguments(number: int, addresses: Mapping[int, str], data_dir: Path, cluster_id: str) -> list[str]:
    """The command line of one node of a cluster on this machine."""
    arguments = ["node", "--id", str(number), "--data", str(data_dir), "--listen", addresses[number]]
    arguments += ["--cluster-id", cluster_id]
    for peer, address in addresses.items():
        arguments += ["--peer", f"{peer}={address}"]
    return arguments
