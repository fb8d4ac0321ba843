"""Child processes that tests start, stop, freeze and kill."""

import contextlib
import functools
import itertools
import os
import random
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from raftsched.raft.peer_connection import PEER_PORT_DISTANCE
from tests.cluster.forks import Fork, can_fork
from tests.waiting import DeadlinePassed, until

# This variable holds the time at which the monotonic clock was zero, in ns since the epoch. It lets a process with a
# shifted wall clock compute the real time.
BOOT_VARIABLE = "RAFTSCHED_TEST_BOOT_NS"
_BOOT_NS = int(os.environ.get(BOOT_VARIABLE, "0"))

# This repeats the default of node/http_settings.py, because workers of release 0.1.0 import this file and lack that
# module.
HTTP_PORT_DISTANCE = 1_000

# Linux's default.
FIRST_EPHEMERAL_PORT = 32_768
# The test processes share out the ports in runs of this length, so that each has consecutive ones.
_PORTS_IN_A_RUN = 4

ROOT = Path(__file__).resolve().parents[2]


def now_ms() -> int:
    """Returns the machine's real wall clock, even in a process whose clock a test has shifted."""
    return (_BOOT_NS + time.monotonic_ns() if _BOOT_NS else time.time_ns()) // 1_000_000


def free_ports(count: int) -> list[int]:
    """Returns free gRPC ports on 127.0.0.1 for `count` nodes. The matching HTTP and Raft peer ports are free too.

    All these ports lie below the ephemeral range. Otherwise an outgoing connection could take the port of a killed node
    before it restarts.
    """
    return list(itertools.islice(filter(_is_free_for_a_node, _candidate_ports()), count))


def free_base_port() -> int:
    """Returns the first of four consecutive ports like those of `free_ports`, for `raftsched dev --base-port`."""
    firsts = (port for port in _candidate_ports() if port % _PORTS_IN_A_RUN == 0)
    return next(first for first in firsts if all(map(_is_free_for_a_node, range(first, first + _PORTS_IN_A_RUN))))


@functools.cache
def _candidate_ports() -> Iterator[int]:
    """Returns an endless cycle over this test process's slice of the ports.

    The cycle avoids returning a port twice in a row, since the first caller may not have bound it yet.
    """
    processes = int(os.environ.get("PYTEST_FORKS", "1"))
    own = int(os.environ.get("PYTEST_FORK", "0"))
    ports = range(FIRST_EPHEMERAL_PORT - 2 * PEER_PORT_DISTANCE, FIRST_EPHEMERAL_PORT - PEER_PORT_DISTANCE)
    share = (port for port in ports if port // _PORTS_IN_A_RUN % processes == own)
    # Every second block of a thousand ports is reserved for the HTTP ports.
    ports_of_process = [port for port in share if port // HTTP_PORT_DISTANCE % 2 == 0]
    return itertools.cycle(random.SystemRandom().sample(ports_of_process, len(ports_of_process)))


def _is_free_for_a_node(port: int) -> bool:
    return all(_is_free(port + distance) for distance in (0, HTTP_PORT_DISTANCE, PEER_PORT_DISTANCE))


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def forked_output(*command: object) -> str:
    """Runs a command that `can_fork` accepts, and returns its stdout. Raises AssertionError if it fails."""
    words = list(map(str, command))
    with tempfile.NamedTemporaryFile("r") as stdout, tempfile.NamedTemporaryFile("r") as stderr:
        fork = Fork("", words, ROOT, dict(os.environ), (os.devnull, stdout.name, stderr.name))
        try:
            until(lambda: fork.poll() is not None, f"{words} has ended", every_s=0.02)
        finally:
            if fork.poll() is None:
                os.killpg(fork.pid, signal.SIGKILL)
        printed = stdout.read()
        assert fork.returncode == 0, f"{' '.join(words)}\n{printed}{stderr.read()}"
    return printed


class Process:
    """A command that runs in a new process group, so that `kill` ends its children too. It logs to `log_path`."""

    def __init__(self, name: str, command: Sequence[str], log_path: Path, environment: Mapping[str, str]) -> None:
        self.name = name
        self.command = list(command)
        self.log_path = log_path
        self._environment = dict(environment)
        self._popen: subprocess.Popen[bytes] | Fork | None = None
        self._frozen = False

    @property
    def pid(self) -> int:
        assert self._popen is not None, f"{self.name} was never started"
        return self._popen.pid

    @property
    def alive(self) -> bool:
        return self._popen is not None and self._popen.poll() is None

    @property
    def exit_code(self) -> int | None:
        """The exit status, or None if the process has not ended."""
        return None if self._popen is None else self._popen.poll()

    @property
    def is_responsive(self) -> bool:
        """Whether the process is alive and not frozen."""
        return self.alive and not self._frozen

    def start(self) -> None:
        assert not self.alive, f"{self.name} runs already"
        self.log_path.parent.mkdir(parents=True, exist_ok=True)
        self._frozen = False
        environment = {**os.environ, **self._environment}
        with self.log_path.open("ab") as log:
            if can_fork(self.command, self._environment):
                self._popen = Fork(self.name, self.command, ROOT, environment, (os.devnull, log.name, log.name))
                return
            self._popen = subprocess.Popen(
                self.command,
                cwd=ROOT,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    def require_alive(self) -> None:
        if not self.alive:
            status = None if self._popen is None else self._popen.returncode
            raise AssertionError(f"{self.name} ended by itself with status {status}:\n{self.tail()}")

    def kill(self) -> None:
        """Sends SIGKILL to the process group, and waits until the process has exited."""
        if self._popen is not None:
            self._signal(signal.SIGKILL)
            until(lambda: not self.alive, f"{self.name} is gone", every_s=0.002)
        self._frozen = False

    def freeze(self) -> None:
        self._signal(signal.SIGSTOP)
        self._frozen = True

    def thaw(self) -> None:
        self._signal(signal.SIGCONT)
        self._frozen = False

    def terminate(self, deadline_s: float = 20.0) -> int:
        """Sends SIGTERM and returns the exit status. Raises DeadlinePassed if the process does not exit in time."""
        assert self._popen is not None
        self._signal(signal.SIGTERM)
        try:
            until(lambda: not self.alive, f"{self.name} ends after SIGTERM", deadline_s, every_s=0.01)
        except DeadlinePassed as error:
            error.add_note(self.tail())
            raise
        return self._popen.returncode

    def tail(self, lines: int = 40) -> str:
        if not self.log_path.exists():
            return "(no log)"
        with self.log_path.open("rb") as log:
            log.seek(max(0, self.log_path.stat().st_size - 20_000))
            return "\n".join(log.read().decode(errors="replace").splitlines()[-lines:])

    def _signal(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, number)
