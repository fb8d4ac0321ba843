"""Starts a system's empty server and its application, and runs flows on them."""

import json
import os
import select
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from bench.compare.packages import python_packages
from bench.flows.protocol import TIMEOUT_S
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import ROOT, Process
from tests.postgres import running_postgres

DBOS_PACKAGES = ("dbos==3.9.0", "SQLAlchemy==2.1.10", "psycopg[binary]==3.3.11")
# `running_postgres` keeps its data here, so a node does too: both must flush to the same disk.
DISK = Path("/tmp")


class Outcome(NamedTuple):
    """The results of some flows, and what they cost. `all_cpu_s` covers the server, the worker and the sender."""

    results: list[Any]
    elapsed_s: float
    server_cpu_s: float
    all_cpu_s: float


def cpu_s(pid: int) -> float:
    """Returns the CPU time of a process and its children, of which PostgreSQL starts and ends some at any time."""
    parent = psutil.Process(pid)
    own = parent.cpu_times()
    total = own.user + own.system + own.children_user + own.children_system
    for child in parent.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            times = child.cpu_times()
            total += times.user + times.system
    return float(total)


class Application:
    """A process that follows protocol.py, and runs until `stack` closes. Raises AssertionError if it fails.

    `pids` are the system's other processes, with the server first.
    """

    def __init__(
        self, stack: ExitStack, python: str, module: str, environment: Mapping[str, str], pids: Sequence[int]
    ) -> None:
        self._log = stack.enter_context(tempfile.TemporaryFile("a+"))  # noqa: SIM115
        self._process = stack.enter_context(
            subprocess.Popen(
                [python, "-m", module],
                cwd=ROOT,
                env={**os.environ, **environment},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._log,
                text=True,
            )
        )
        stack.callback(self._process.kill)
        self._pids = [*pids, self._process.pid]
        announced = self._response()
        self.version: str = announced["version"]
        self.flows: list[str] = announced["flows"]

    def run(self, flow: str, size: int, count: int = 1) -> Outcome:
        """Runs `count` flows at once, each with the argument `size`."""
        before = [cpu_s(pid) for pid in self._pids]
        print(json.dumps([flow, size, count]), file=self._process.stdin, flush=True)
        response = self._response()
        used = [cpu_s(pid) - earlier for pid, earlier in zip(self._pids, before, strict=True)]
        return Outcome(response["results"], response["elapsed_s"], used[0], sum(used))

    def _response(self) -> Any:
        output = self._process.stdout
        assert output is not None
        is_readable = select.select([output], [], [], TIMEOUT_S)[0]
        if not is_readable or not (line := output.readline()):
            self._log.seek(0)
            problem = "has ended" if is_readable else f"has not responded in {TIMEOUT_S} s"
            raise AssertionError(f"the application {problem}:\n{self._log.read()[-3_000:]}")
        return json.loads(line)


@contextmanager
def running_raftsched(python: str) -> Iterator[Application]:
    """Runs one node, one worker and a sender, all of the release that `python` has installed."""
    module = "bench.flows.on_raftsched"
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftsched-flows-", dir=DISK)))
        cluster = Cluster(directory, nodes=1, session_ttl_ms=10_000, machines={1: Machine(python=python)})
        stack.enter_context(closing(cluster)).start()
        pid = cluster.nodes[1].pid
        environment = {
            "RAFTSCHED_NODES": cluster.addresses[1],
            "RAFTSCHED_INSECURE": "true",
            "BENCH_NODE_PID": str(pid),
        }
        command = [python, "-m", "raftsched.cli.main", "worker", f"{module}:app"]
        worker = Process("worker", command, directory / "worker.log", environment)
        stack.callback(worker.kill)
        worker.start()
        application = Application(stack, python, module, environment, [pid, worker.pid])
        worker.require_alive()
        yield application


def install_dbos() -> str:
    """Returns an interpreter that has DBOS. Raises CannotInstall."""
    return str(python_packages("dbos", DBOS_PACKAGES) / "python")


@contextmanager
def running_dbos(python: str) -> Iterator[Application]:
    """Runs DBOS on a PostgreSQL that flushes every commit."""
    with running_postgres(flushes=True) as server, ExitStack() as stack:
        with server.connect() as connection:
            for setting in ("fsync", "synchronous_commit"):
                assert connection.execute(f"SHOW {setting}").fetchone() == ("on",), f"PostgreSQL's {setting} is not on"
        pid = int((server.directory / "data" / "postmaster.pid").read_text().split()[0])
        yield Application(stack, python, "bench.flows.on_dbos", {"BENCH_DATABASE": server.url("postgres")}, [pid])
