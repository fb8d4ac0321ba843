"""Measures senders and workers on a running broker, in the same way for every broker."""

import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from bench.celery.brokers import Broker
from bench.fleet.meter import NoFigure
from bench.support.measure import percentiles_ms, read_process
from tests.cluster.processes import Process
from tests.waiting import until

_APP = "bench.celery.app"
# The number of the sender or worker, and then a call's duration in nanoseconds or a task's number.
_RECORD = np.dtype([("source", np.int64), ("value", np.int64)])
_FILLING_SENDERS = 8
_WARM_UP_S = 1.0
# The drain is measured between these shares of the backlog.
_STEADY_FROM, _STEADY_TO = 0.1, 0.9
_DEADLINE_S = 600.0


@dataclass(frozen=True, slots=True)
class Load:
    """The options of a run, which `--help` explains."""

    nodes: int = 1
    workers: int = 2
    concurrency: int = 2
    pool: str = "prefork"
    acks_late: bool = False
    prefetch_multiplier: int = 4
    stores_results: bool = False
    task_ms: float = 0.0
    backlog: int = 4_000
    senders: int = 0
    send_s: float = 4.0
    reports: int = 0


class Group:
    """Senders or workers, which append their records to the file `path`."""

    def __init__(self, name: str, broker: Broker, directory: Path, path: Path) -> None:
        self._name, self._broker, self._directory, self._path = name, broker, directory, path
        self.processes: list[Process] = []

    def start(self, *arguments: object, **environment: str) -> None:
        name = f"{self._name}-{len(self.processes) + 1}"
        environment |= {"BENCH_URL": self._broker.url, "BENCH_RECORDS": str(self._path)}
        command = [sys.executable, "-m", *map(str, arguments)]
        self.processes.append(Process(name, command, self._directory / f"{name}.log", environment))
        self.processes[-1].start()

    def kill(self) -> None:
        for process in self.processes:
            process.kill()

    def count(self) -> int:
        return self._path.stat().st_size // _RECORD.itemsize

    def records(self) -> np.ndarray:
        return np.fromfile(self._path, _RECORD, self.count())

    def active(self) -> int:
        """Returns the number of senders or workers that have had a task."""
        return len(np.unique(self.records()["source"]))

    def wait(self, condition: Callable[[], bool], what: str) -> None:
        def holds() -> bool:
            for process in self.processes:
                process.require_alive()
            return condition()

        until(holds, what, _DEADLINE_S, every_s=0.02)

    def wait_for(self, seconds: float) -> None:
        end_s = time.monotonic() + seconds
        self.wait(lambda: time.monotonic() >= end_s, "the time has passed")

    def measure(self, wait: Callable[[], None]) -> tuple[dict[str, Any], np.ndarray]:
        """Returns the rate and the CPU time for each task while `wait` runs, and the records of that time."""
        before_s, first, began_s = self._cpu_s(), self.count(), time.monotonic()
        wait()
        after_s, last, took_s = self._cpu_s(), self.count(), time.monotonic() - began_s
        if last == first:
            raise NoFigure(f"no {self._name} had a task during the measurement: raise --send-s or --backlog")
        cpu_us = {name: round((after_s[name] - before_s[name]) / (last - first) * 1e6) for name in after_s}
        return {"per_s": round((last - first) / took_s, 1), "cpu_us": cpu_us}, self.records()[first:last]

    def _cpu_s(self) -> dict[str, float]:
        groups = {self._name: [process.pid for process in self.processes], "broker": self._broker.pids}
        return {name: sum(read_process(pid).cpu_s for pid in pids) for name, pids in groups.items()}


@contextmanager
def _group(name: str, broker: Broker, directory: Path) -> Iterator[Group]:
    # On the broker's disk, appending a record could wait for the broker's flush.
    with tempfile.NamedTemporaryFile(dir="/dev/shm", prefix="raftsched-bench-") as file, ExitStack() as stack:
        group = Group(name, broker, directory, Path(file.name))
        stack.callback(group.kill)
        yield group


def measure_sends(broker: Broker, senders: int, seconds: float, directory: Path) -> dict[str, Any]:
    """Measures senders that call `delay` in a loop, without any worker."""
    with _group("sender", broker, directory) as group:
        group.start(_APP, senders)
        group.wait(lambda: group.active() == senders, "every sender has sent a task")
        group.wait_for(_WARM_UP_S)
        figures, records = group.measure(lambda: group.wait_for(seconds))
        accepted = group.count()
    latency_ms = percentiles_ms((records["value"] / 1e6).tolist())
    return {**figures, "latency_ms": latency_ms, "lost": max(0, accepted - broker.unfinished())}


def measure_reports(broker: Broker, reports: int, directory: Path) -> dict[str, Any]:
    """Measures one task that calls `update_state` this often, with pauses in between."""
    with _group("sender", broker, directory) as senders, _group("worker", broker, directory) as group:
        senders.start(_APP, 1, 1, BENCH_RESULTS="1")
        group.start("celery", f"--app={_APP}", "worker", "-c1", BENCH_RESULTS="1", BENCH_REPORTS=str(2 * reports))
        group.wait(lambda: group.count() > 0, "the task has started")
        figures, records = group.measure(lambda: group.wait(lambda: group.count() > reports, "the task has reported"))
    return {**figures, "latency_ms": percentiles_ms((records["value"] / 1e6).tolist())}


def measure_drain(broker: Broker, load: Load, directory: Path) -> dict[str, Any]:
    """Fills the backlog, and measures the workers that drain it. Raises NoFigure if it was too short."""
    # A task's message says whether its result is stored, so the senders need this setting too.
    results = {"BENCH_RESULTS": "1" if load.stores_results else ""}
    with _group("sender", broker, directory) as group:
        group.start(_APP, _FILLING_SENDERS, load.backlog, **results)
        (sender,) = group.processes
        until(lambda: not sender.alive, "the backlog is filled", _DEADLINE_S)
        assert sender.exit_code == 0, sender.tail()
    with _group("worker", broker, directory) as group:
        for number in range(load.workers):
            group.start(
                *("celery", f"--app={_APP}", "worker", f"--hostname=worker-{number + 1}@%h"),
                *(f"--pool={load.pool}", f"--concurrency={load.concurrency}"),
                f"--prefetch-multiplier={load.prefetch_multiplier}",
                BENCH_WORKER=str(number),
                BENCH_TASK_MS=str(load.task_ms),
                BENCH_ACKS_LATE="1" if load.acks_late else "",
                **results,
            )
        group.wait(lambda: group.count() >= _STEADY_FROM * load.backlog, "the workers have warmed up")
        group.wait(lambda: group.active() == load.workers or group.count() > load.backlog / 2, "all workers run tasks")
        if group.count() > load.backlog / 2:
            raise NoFigure("half of the backlog ran before all workers had started: raise --backlog")
        figures, _ = group.measure(
            lambda: group.wait(lambda: group.count() >= _STEADY_TO * load.backlog, "most of the backlog has run")
        )
        group.wait(lambda: not broker.unfinished(), "every task is acknowledged")
        # A warm shutdown finishes the tasks that were acknowledged before they ran.
        for process in group.processes:
            os.kill(process.pid, signal.SIGTERM)
        until(lambda: not any(process.alive for process in group.processes), "the workers have stopped")
        runs = np.bincount(group.records()["value"], minlength=load.backlog)
    return {**figures, "lost": int(np.count_nonzero(runs == 0)), "ran_twice": int(np.count_nonzero(runs > 1))}
