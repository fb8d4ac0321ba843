"""Runs the server and the workers of raftsched, Celery or asynq, behind one interface."""

import json
import os
import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from datetime import timedelta
from functools import cache
from pathlib import Path
from typing import NamedTuple

import celery

from bench.compare.packages import go_module, run_tool
from bench.compare.servers import Redis
from bench.fleet.peers import ASYNQ
from bench.mixed_fleets.handler import (
    ATTEMPTS,
    CELERY_URGENT,
    CELERY_USUAL,
    DEAD_ATTEMPTS,
    DEAD_TAG,
    FIRST_BACKOFF_S,
    OWN_DEFAULTS,
)
from raftsched.client import Backoff, JobSpec, RetryPolicy, SyncClient
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process
from tests.waiting import until

_DEADLINE_S = 90.0
# Larger Celery workers use threads, since hundreds of processes would not fit into memory.
_MOST_PROCESSES = 16
_RETRY = RetryPolicy(max_attempts=ATTEMPTS, initial_backoff=FIRST_BACKOFF_S)
_DEAD_RETRY = RetryPolicy(
    max_attempts=DEAD_ATTEMPTS, backoff=Backoff.FIXED, initial_backoff=timedelta(seconds=FIRST_BACKOFF_S)
)


class Job(NamedTuple):
    tag: str
    run_ms: int
    handler: str = "work"
    is_urgent: bool = False
    # Only raftsched has concurrency keys.
    key: str = ""


class Event(NamedTuple):
    """A line that handler.py has written."""

    outcome: str
    worker: str
    tag: str
    attempt: int
    time_s: float


class System(ABC):
    """An empty server, which runs with all its workers until `stack` closes. Handlers fail while `outage` exists."""

    title: str
    # The number of attempts of a job with the handler OWN_DEFAULTS.
    default_attempts: int

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self._directory, self._stack = directory, stack
        self.outage = directory / "outage"
        self.workers: list[str] = []
        self._processes: list[Process] = []
        self._file = stack.enter_context((directory / "events").open("w+"))
        self._events: list[Event] = []
        self._partial_line = ""
        self._environment = {"BENCH_EVENTS": self._file.name, "BENCH_OUTAGE": str(self.outage)}
        self._environment["BENCH_ADDRESS"] = self._serve()

    def start_workers(self, count: int, slots: int, *, broken: int = 0) -> None:
        """Starts a process for each worker, and waits until all are connected. The last ones are broken."""
        self.workers = [f"worker-{number}" for number in range(count)]
        for number, name in enumerate(self.workers):
            self._start(name, self._worker(name, slots), BENCH_BROKEN="yes" if number >= count - broken else "")
        self.wait(lambda: self._count_connected() == count, "the workers are connected")

    def events(self, outcome: str, tag: str = "") -> list[Event]:
        *lines, self._partial_line = (self._partial_line + self._file.read()).split("\n")
        for *words, attempt, time_s in map(str.split, lines):
            self._events.append(Event._make((*words, int(attempt), float(time_s))))
        return [one for one in self._events if one.outcome == outcome and tag in ("", one.tag)]

    def wait(self, condition: Callable[[], object], what: str, within_s: float = _DEADLINE_S) -> None:
        """Raises AssertionError if a worker exits, or the wait takes too long."""

        def holds() -> object:
            for process in self._processes:
                process.require_alive()
            return condition()

        until(holds, what, within_s, every_s=0.05)

    @abstractmethod
    def send(self, jobs: Sequence[Job]) -> None: ...

    @abstractmethod
    def tick_each_second(self) -> None:
        """Starts a schedule whose jobs have the tag "tick", the handler "other" and the usual priority."""

    @abstractmethod
    def _serve(self) -> str:
        """Starts the server, and returns its address."""

    @abstractmethod
    def _worker(self, name: str, slots: int) -> list[str]:
        """Returns a worker's command."""

    def _count_connected(self) -> int:
        return len(self.events("ready"))

    def _start(self, name: str, command: Sequence[str], **environment: str) -> None:
        environment |= self._environment | {"BENCH_WORKER": name}
        self._processes.append(process := Process(name, command, self._directory / f"{name}.log", environment))
        self._stack.callback(process.kill)
        process.start()

    def _start_redis(self) -> Redis:
        return self._stack.enter_context(closing(Redis(self._directory / "redis")))


class Raftsched(System):
    title = "raftsched"
    default_attempts = 10

    def send(self, jobs: Sequence[Job]) -> None:
        self._client.create_many(
            [
                JobSpec(
                    job.handler,
                    payload={"tag": job.tag, "run_ms": job.run_ms},
                    priority=9 if job.is_urgent else 0,
                    concurrency_key=job.key,
                    retry=_DEAD_RETRY if job.tag == DEAD_TAG else None if job.handler == OWN_DEFAULTS else _RETRY,
                )
                for job in jobs
            ]
        )

    def tick_each_second(self) -> None:
        self._client.create("other", payload={"tag": "tick", "run_ms": 1}, every=1)

    def _serve(self) -> str:
        cluster = self._stack.enter_context(closing(Cluster(self._directory, nodes=1, session_ttl_ms=10_000)))
        address = cluster.start().addresses[1]
        self._client = self._stack.enter_context(SyncClient([address]))
        return address

    def _worker(self, _name: str, slots: int) -> list[str]:
        return [sys.executable, "-m", "bench.mixed_fleets.raftsched_worker", str(slots)]

    def _count_connected(self) -> int:
        return sum(bool(one.handlers) for one in self._client.workers())


class Celery(System):
    title = "Celery"
    default_attempts = 4
    _command = (sys.executable, "-m", "celery", "--app=bench.mixed_fleets.celery_app")

    def send(self, jobs: Sequence[Job]) -> None:
        with celery.Celery(broker=self._environment["BENCH_ADDRESS"], set_as_current=False) as app:
            for job in jobs:
                priority = CELERY_URGENT if job.is_urgent else CELERY_USUAL
                app.send_task(job.handler, (job.tag, job.run_ms), priority=priority, ignore_result=True)

    def tick_each_second(self) -> None:
        self._start("beat", [*self._command, "beat", f"--schedule={self._directory / 'beat'}"])

    def _serve(self) -> str:
        return self._start_redis().url

    def _worker(self, name: str, slots: int) -> list[str]:
        pool = "prefork" if slots <= _MOST_PROCESSES else "threads"
        options = [f"--hostname={name}", f"--pool={pool}", f"--concurrency={slots}", "--without-mingle"]
        return [*self._command, "worker", *options]


class Asynq(System):
    title = "asynq"
    default_attempts = 26

    def send(self, jobs: Sequence[Job]) -> None:
        listed = json.dumps([job._asdict() for job in jobs]).encode()
        subprocess.run([asynq_program(), "send"], input=listed, env=os.environ | self._environment, check=True)

    def tick_each_second(self) -> None:
        self._start("scheduler", [asynq_program(), "tick"])

    def _serve(self) -> str:
        return f"127.0.0.1:{self._start_redis().port}"

    def _worker(self, _name: str, slots: int) -> list[str]:
        return [asynq_program(), "work", str(slots)]


@cache
def asynq_program() -> str:
    """Builds asynq.go. Raises CannotInstall."""
    module = go_module("mixed-fleets", [ASYNQ])
    run_tool(["go", "build", "-o", str(module / "asynq"), str(Path(__file__).with_name("asynq.go"))], module)
    return str(module / "asynq")


SYSTEMS: dict[str, type[System]] = {"raftsched": Raftsched, "celery": Celery, "asynq": Asynq}
