"""Installs and starts the servers and the application of each system, behind one interface."""

import json
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from bench.compare.packages import conda_package, python_packages
from bench.compare.servers import Redis
from bench.schedules.timeline import Plan
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process, free_ports
from tests.postgres import running_postgres
from tests.waiting import until

_PSYCOPG = "psycopg[binary]==3.3.11"
_TEMPORAL_CLI = "temporalio-cli=1.7.0"
_TEMPORAL_OPTIONS = (
    "--headless",
    "--ip=127.0.0.1",
    "--log-level=error",
    # A write-ahead log is faster than SQLite's default journal. It still flushes every commit.
    "--sqlite-pragma=journal_mode=WAL",
    "--sqlite-pragma=synchronous=FULL",
    # By default, all schedules of a namespace together start only 30 workflows a second.
    "--dynamic-config-value=worker.schedulerNamespaceStartWorkflowRPS=100000",
    # The server would otherwise ask its makers for newer releases.
    "--dynamic-config-value=frontend.enableServerVersionCheck=false",
)


class System(ABC):
    """Empty servers, and an application that follows `plan`. All run until `stack` closes. Raises CannotInstall."""

    title: str
    # The pinned packages of a peer. The first one is the peer itself.
    packages: Sequence[str] = ()
    # The time that the system gets for the work that follows a registration, for each schedule.
    settle_ms = 0.0
    _app: str

    def __init__(self, directory: Path, stack: ExitStack, plan: Plan) -> None:
        self.directory, self._stack = directory, stack
        self._processes: list[Process] = []
        self._environment = {"BENCH_DIRECTORY": str(directory), "BENCH_PLAN": json.dumps(plan)}
        self._python = self._install()
        self._serve()
        self._start("application", [self._python, "-m", self._app])

    def require_alive(self) -> None:
        """Raises AssertionError, with the end of the log, if a process has exited."""
        for process in self._processes:
            process.require_alive()

    @abstractmethod
    def _serve(self) -> None:
        """Starts everything but the application, and puts the servers' addresses into the environment."""

    def _install(self) -> str:
        """Returns the application's interpreter."""
        return str(python_packages(self.title.lower(), self.packages) / "python")

    def _start(self, name: str, command: Sequence[str]) -> Process:
        self._processes.append(process := Process(name, command, self.directory / f"{name}.log", self._environment))
        self._stack.callback(process.kill)
        process.start()
        return process

    def _wait_for_line(self, process: Process, text: str) -> None:
        def is_logged() -> bool:
            process.require_alive()
            return text in process.log_path.read_text(errors="replace")

        until(is_logged, f"{process.name} has logged {text!r}")


class Raftsched(System):
    title = "raftsched"
    _app = "bench.schedules.apps.on_raftsched"

    def _install(self) -> str:
        return sys.executable

    def _serve(self) -> None:
        cluster = self._stack.enter_context(closing(Cluster(self.directory, nodes=1, session_ttl_ms=10_000)))
        self._environment["BENCH_ADDRESS"] = cluster.start().addresses[1]
        self._processes += cluster.processes


class APScheduler(System):
    title = "APScheduler"
    packages = ("APScheduler==3.11.4", "SQLAlchemy==2.1.10", _PSYCOPG)
    _app = "bench.schedules.apps.on_apscheduler"

    def _serve(self) -> None:
        self._environment["BENCH_DATABASE"] = self._stack.enter_context(running_postgres(flushes=True)).url("postgres")


class CeleryBeat(System):
    title = "django-celery-beat"
    packages = (
        "django-celery-beat==2.9.0",
        "celery==5.7.0",
        "kombu==5.7.0",
        "Django==5.2.20",
        "redis==8.2.1",
        # Kombu imports this package without requiring it.
        "packaging==26.4",
        _PSYCOPG,
    )
    # Beat loads every row, and computes its due time.
    settle_ms = 0.6
    _app = "bench.schedules.apps.on_celery_beat"

    def _serve(self) -> None:
        self._environment["BENCH_DATABASE"] = str(self._stack.enter_context(running_postgres(flushes=True)).directory)
        self._environment["BENCH_ADDRESS"] = self._stack.enter_context(closing(Redis(self.directory / "redis"))).url
        worker = self._start("worker", [self._python, "-u", "-m", "celery", f"--app={self._app}", "worker"])
        self._wait_for_line(worker, "[queues]")


class Temporal(System):
    title = "Temporal"
    packages = (_TEMPORAL_CLI, "temporalio==1.38.0")
    _app = "bench.schedules.apps.on_temporal"

    def _install(self) -> str:
        return str(python_packages("temporal", self.packages[1:]) / "python")

    def _serve(self) -> None:
        program, (port,) = conda_package("temporal", _TEMPORAL_CLI).path("temporal"), free_ports(1)
        options = [f"--port={port}", f"--db-filename={self.directory / 'temporal.db'}", *_TEMPORAL_OPTIONS]
        self._wait_for_line(self._start("server", [program, "server", "start-dev", *options]), "Temporal Server:")
        self._environment["BENCH_ADDRESS"] = f"127.0.0.1:{port}"


SYSTEMS: dict[str, type[System]] = {
    "raftsched": Raftsched,
    "apscheduler": APScheduler,
    "django-celery-beat": CeleryBeat,
    "temporal": Temporal,
}
