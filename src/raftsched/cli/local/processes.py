"""Manages the child processes of `dev` and `demo`: nodes and workers, each with its own log file."""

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
    """A child process exited unexpectedly. The message has its name, its exit status and the end of its log."""


class Child:
    """A `raftsched` child process. Its output is appended to `log_path`, also across restarts.

    The child runs in its own session, so Ctrl-C reaches only the parent, which then stops the children in order.
    """

    def __init__(
        self, name: str, arguments: Sequence[str], log_path: Path, environment: Mapping[str, str] | None = None
    ):
        self.name = name
        self.log_path = log_path
        self._command = [sys.executable, "-m", "raftsched.cli.main", *arguments]
        # The user's RAFTSCHED_ variables are meant for other clusters, so the child does not inherit them.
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
        """Raises ProcessEnded if the process has exited, unless `kill` was called."""
        status = self._running().poll()
        if status is not None and not self._killed:
            how = f"{self.name} ended by itself ({describe_status(status)})"
            raise ProcessEnded(f"{how}; the end of {self.log_path}:\n{self._log_tail()}")

    def kill(self) -> None:
        """Sends SIGKILL, and waits for the process to exit."""
        self._killed = True
        self._running().kill()
        self._running().wait()

    def terminate(self) -> None:
        """Sends SIGTERM, without waiting."""
        if self.alive:
            self._running().send_signal(signal.SIGTERM)

    def wait(self, deadline: float) -> int | None:
        """Returns the exit status, or None if the process still runs at `deadline`, a value of time.monotonic."""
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


def stop_children(children: Sequence[Child], grace_s: float) -> list[str]:
    """Sends SIGTERM to all children, and SIGKILL to any that still run after `grace_s`.

    Returns a message for each child that did not exit cleanly.
    """
    problems = []
    deadline = time.monotonic() + grace_s
    for child in children:
        child.terminate()
    for child in children:
        status = child.wait(deadline)
        if status is None:
            child.kill()
            problems.append(f"{child.name} did not drain within {grace_s:.0f} s and was killed; see {child.log_path}")
        elif status not in (0, -signal.SIGTERM):
            # Death by SIGTERM counts as clean: the child had not installed its signal handler yet, so it had nothing to
            # drain.
            problems.append(f"{child.name} ended with {describe_status(status)}; see {child.log_path}")
    return problems


def describe_status(status: int) -> str:
    """Describes a Popen return code, such as "exit status 1" or "killed by SIGKILL"."""
    if status >= 0:
        return f"exit status {status}"
    try:
        return f"killed by {signal.Signals(-status).name}"
    except ValueError:
        return f"killed by signal {-status}"


def free_ports(count: int) -> list[int]:
    """Returns `count` ports of 127.0.0.1 that are currently free.

    The peer port of each, on which a node listens for other nodes, is free too.
    """
    ports: set[int] = set()
    while len(ports) < count:
        with socket.socket() as one:
            one.bind(("127.0.0.1", 0))
            port = one.getsockname()[1]
        if taken_port(f"127.0.0.1:{port}") is None:
            ports.add(port)
    return list(ports)


def taken_port(address: str) -> int | None:
    """Returns the port of `address`, or its peer port (for traffic between nodes), if it is in use.

    Returns None if both are free.
    """
    for host, port in (split_address(address), peer_address(address)):
        with socket.socket() as one:
            # Nodes set this option too, so connections in TIME_WAIT do not make the port count as taken.
            one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                one.bind((host, port))
            except OSError:
                return port
    return None


def node_arguments(number: int, addresses: Mapping[int, str], data_dir: Path, cluster_id: str) -> list[str]:
    """Returns the `raftsched` arguments that start node `number` of an open cluster on loopback."""
    arguments = ["node", "--id", str(number), "--data", str(data_dir), "--listen", addresses[number]]
    arguments += ["--cluster-id", cluster_id, "--insecure"]
    for peer, address in addresses.items():
        arguments += ["--peer", f"{peer}={address}"]
    return arguments
