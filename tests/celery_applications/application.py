"""Installs an application, runs its processes, and declares what the scenarios need from it."""

import contextlib
import os
import tomllib
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import ClassVar

import psutil

from bench.compare.packages import python_packages, run_tool
from tests.celery_applications.workflow import STAGES, Workflow
from tests.cluster.processes import ROOT, Process
from tests.waiting import until

# The whole first stage runs at once.
CONCURRENCY = len(STAGES[0])
# This covers a start on a busy machine.
_DEADLINE_S = 120.0
_CLIENT = ROOT / "clients" / "python"


class Application(ABC):
    """An application whose home is `directory`. The constructor installs it, and raises CannotInstall.

    `cleanup` kills its processes. They inherit no variable but PATH, so the caller's settings cannot redirect them.
    """

    name: ClassVar[str]
    packages: ClassVar[Sequence[str]]
    worker_command: ClassVar[Sequence[str]]

    def __init__(self, directory: Path, cleanup: contextlib.ExitStack) -> None:
        sdk = tomllib.loads((_CLIENT / "pyproject.toml").read_text())["project"]["dependencies"]
        programs = python_packages(f"celery-application-{self.name}", [*self.packages, *sdk])
        # A new wheel for every run has this checkout's source and entry points, as a user would get them.
        run_tool([str(programs / "python"), "-m", "pip", "install", "--force-reinstall", "--no-deps", str(_CLIENT)])
        self.directory, self.cleanup = directory, cleanup
        self.variables = {"PATH": f"{programs}{os.pathsep}{os.environ['PATH']}", "HOME": str(directory)}
        # The processes that must stay alive, by name.
        self._services: dict[str, Process] = {}

    @abstractmethod
    def start(self, url: str, workflows: Sequence[Workflow]) -> None:
        """Configures the application for the broker at `url`, and starts everything but its worker."""

    @abstractmethod
    def submit(self, workflow: Workflow) -> None:
        """Starts a run of the workflow."""

    @abstractmethod
    def succeeded_steps(self, workflow: Workflow) -> set[str]:
        """Returns the steps whose success the application has recorded."""

    @abstractmethod
    def has_ended(self, workflow: Workflow) -> bool:
        """Returns whether the application is done with the workflow, which is the last one submitted."""

    @abstractmethod
    def recover(self, workflow: Workflow) -> None:
        """Does what the application needs to repeat the killed steps, once a new worker has started."""

    @abstractmethod
    def problems(self, workflows: Sequence[Workflow]) -> Iterator[str]:
        """Yields what is wrong in the application's own records, given all workflows so far."""

    def start_worker(self) -> None:
        self.start_service("worker", *self.worker_command)

    def kill_worker(self) -> None:
        _kill_tree(self._services.pop("worker"))

    def worker_log(self) -> str:
        """Returns the output of all workers so far."""
        return self._services["worker"].log_path.read_text(errors="replace")

    def start_service(self, name: str, *command: str) -> None:
        self._services[name] = self._start(name, command)

    def run_command(self, *command: str) -> None:
        process = self._start("commands", command)
        self.wait(lambda: not process.alive, f"`{' '.join(command)}` ends")
        assert process.exit_code == 0, process.tail()

    def wait(self, condition: Callable[[], bool], what: str) -> None:
        """Raises AssertionError if the condition stays false, or if a service ends."""

        def holds() -> bool:
            for service in self._services.values():
                service.require_alive()
            return condition()

        until(holds, what, _DEADLINE_S, every_s=0.1)

    def _start(self, name: str, command: Sequence[str]) -> Process:
        variables = [f"{key}={value}" for key, value in self.variables.items()]
        isolated = ["env", "--ignore-environment", f"--chdir={self.directory}", *variables, *command]
        process = Process(name, isolated, self.directory / "logs" / f"{name}.log", {})
        process.start()
        self.cleanup.callback(_kill_tree, process)
        return process


def _kill_tree(process: Process) -> None:
    """Kills a process with all its descendants, since tasks run in process groups of their own."""
    if process.alive:
        # A frozen worker can neither report the death of a child nor start another.
        process.freeze()
        for descendant in psutil.Process(process.pid).children(recursive=True):
            with contextlib.suppress(psutil.NoSuchProcess):
                descendant.kill()
    process.kill()
