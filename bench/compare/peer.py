"""Measures one run of a peer, which is another job queue that raftsched is compared with.

A run creates jobs that are all due at one instant, and lasts until the peer's server has durably recorded every
completion. `Peer` is the interface that peers.py implements for each system.
"""

import json
import math
import os
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from array import array
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, ClassVar

from bench.midnight import load as midnight
from bench.support.measure import percentiles_ms, read_process
from tests.cluster.processes import now_ms
from tests.waiting import until

SCRIPTS = Path(__file__).parent / "scripts"

QUIET_BEFORE_DUE_S = 1.0
# Until all handlers have started, the benchmark polls only the sizes of the workers' start logs. It queries the server
# only after that, so that the queries do not slow the peer down.
POLL_INTERVAL_S = 0.02
QUERY_INTERVAL_S = 0.005


@dataclass
class RunProcesses:
    """The worker processes of one run, and the directory that they write to."""

    directory: Path
    workers: list[subprocess.Popen[bytes]] = field(default_factory=list)

    @property
    def starts_directory(self) -> Path:
        return self.directory / "starts"

    def environment(self, url: str, more: Mapping[str, str]) -> dict[str, str]:
        return {**os.environ, "BENCH_URL": url, "BENCH_STARTS": str(self.starts_directory), **more}

    def stop_workers(self) -> None:
        """Stops the workers and their child processes."""
        for worker in self.workers:
            worker.send_signal(signal.SIGTERM)
        while self.workers:
            worker = self.workers.pop()
            with suppress(subprocess.TimeoutExpired):
                worker.wait(20)
            with suppress(ProcessLookupError):
                os.killpg(worker.pid, signal.SIGKILL)
            worker.wait()


class Peer(ABC):
    """How to install, start and observe another job queue. It is installed once, and restarted for every run."""

    name: ClassVar[str]
    packages: ClassVar[Sequence[str]]
    store: ClassVar[str]
    # A lower bound for the rate of job creation. It determines how far in the future the jobs are due.
    slowest_create_per_s: ClassVar[int]
    # A slow peer would need minutes for a run, so it is measured with at most --slow-jobs jobs.
    is_slow: ClassVar[bool] = False
    # Whether the peer's scripts can run the mixed workload, which they read from the file named by BENCH_MIXED.
    supports_mixed_workload: ClassVar[bool] = False
    worker_settings: ClassVar[Mapping[str, Any]]
    server_settings: ClassVar[Mapping[str, str]]

    @abstractmethod
    def install(self) -> None:
        """Installs the peer's packages, unless they are cached. Raises CannotInstall."""

    @abstractmethod
    def start_server(self, directory: Path) -> None: ...

    @property
    @abstractmethod
    def url(self) -> str: ...

    @property
    @abstractmethod
    def server_pid(self) -> int: ...

    @abstractmethod
    def prepare(self, environment: Mapping[str, str]) -> None:
        """Creates the schema, if the peer needs one. Called after the server has started."""

    @abstractmethod
    def run_maintenance(self) -> None:
        """Runs the maintenance, such as VACUUM, that the server would do by itself if the jobs were due much later."""

    @abstractmethod
    def create_command(self) -> list[str]:
        """Returns the command that creates jobs. The caller appends the number of jobs and the due time in ms."""

    @abstractmethod
    def worker_commands(self, workers: int) -> list[list[str]]: ...

    @abstractmethod
    def environment(self) -> Mapping[str, str]: ...

    @abstractmethod
    def is_drained(self) -> bool:
        """Whether the server has recorded every job as completed."""

    @abstractmethod
    def stop_server(self) -> None: ...


def run_checked(command: Sequence[str], environment: Mapping[str, str]) -> None:
    """Runs a command. If it fails, raises RuntimeError with the end of its output."""
    done = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    if done.returncode:
        output = (done.stdout + done.stderr).decode(errors="replace")[-2_000:]
        raise RuntimeError(f"{' '.join(command)} ended with status {done.returncode}: {output}")


def count_starts(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.glob("*.starts")) // 8


def read_start_times(directory: Path) -> "array[float]":
    starts = array("d")
    for path in sorted(directory.glob("*.starts")):
        starts.frombytes(path.read_bytes())
    return starts


@dataclass(frozen=True, slots=True)
class Load:
    """The parameters of one run.

    `lead_s` is the time from the first create to the due time; None derives it from the number of jobs. `mixed` selects
    the mixed workload instead of no-op jobs.
    """

    jobs: int
    workers: int
    lead_s: float | None
    timeout_s: float
    mixed: midnight.Load | None = None


def write_mixed(load: midnight.Load, path: Path) -> None:
    """Writes a line of JSON for each job: its handler, name, priority, payload and whether it is due."""
    due_time = datetime.fromtimestamp(0, UTC)
    with path.open("w") as file:
        for job in replace(load, traits=load.traits - {"cron"}).jobs(due_time):
            print(json.dumps([job.handler, job.name, job.priority, job.payload, job.run_at == due_time]), file=file)


def measure(peer: Peer, load: Load, directory: Path) -> dict[str, Any]:
    """Measures one run, using the empty `directory`. Stops all processes that it started before it returns."""
    running = RunProcesses(directory)
    running.starts_directory.mkdir()
    peer.start_server(directory / "server")
    try:
        environment = running.environment(peer.url, peer.environment())
        peer.prepare(environment)
        if load.mixed:
            write_mixed(load.mixed, directory / "mixed.jsonl")
            environment["BENCH_MIXED"] = str(directory / "mixed.jsonl")
        _start_workers(peer, running, load.workers, environment)
        return _drain(peer, running, load, environment)
    finally:
        running.stop_workers()
        peer.stop_server()


def _start_workers(peer: Peer, running: RunProcesses, workers: int, environment: Mapping[str, str]) -> None:
    with (running.directory / "workers.log").open("ab") as log:
        for command in peer.worker_commands(workers):
            worker = subprocess.Popen(
                command,
                cwd=SCRIPTS,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
            running.workers.append(worker)


def _drain(peer: Peer, running: RunProcesses, load: Load, environment: Mapping[str, str]) -> dict[str, Any]:
    jobs, timeout_s = load.jobs, load.timeout_s
    registered = load.mixed.registered if load.mixed else jobs
    lead_s = load.lead_s or 10 + registered / peer.slowest_create_per_s
    due_ms = (now_ms() // 1_000 + math.ceil(lead_s)) * 1_000
    began = time.monotonic()
    run_checked([*peer.create_command(), str(jobs), str(due_ms)], environment)
    create_s = time.monotonic() - began
    peer.run_maintenance()
    quiet_from_ms = due_ms - QUIET_BEFORE_DUE_S * 1_000
    if now_ms() > quiet_from_ms:
        raise RuntimeError(f"creating took {create_s:.1f} s, which is too close to the due time: raise --lead-s")
    until(lambda: now_ms() >= quiet_from_ms, "the jobs are almost due", lead_s + 10)
    pids = [peer.server_pid, *(worker.pid for worker in running.workers)]
    before = sum(read_process(pid).cpu_s for pid in pids)

    def all_started() -> bool:
        for worker in running.workers:
            if worker.poll() is not None:
                output = (running.directory / "workers.log").read_text(errors="replace")[-2_000:]
                raise RuntimeError(f"a worker of {peer.name} has ended: {output}")
        return count_starts(running.starts_directory) >= jobs

    until(all_started, f"{peer.name} has started all jobs", timeout_s, POLL_INTERVAL_S)
    until(peer.is_drained, f"{peer.name} has recorded all completions", timeout_s, QUERY_INTERVAL_S)
    drain_s = time.time() - due_ms / 1_000
    cpu_s = sum(read_process(pid).cpu_s for pid in pids) - before
    running.stop_workers()
    starts = read_start_times(running.starts_directory)
    delays_ms = [start - due_ms for start in starts]
    return {
        "jobs": jobs,
        "create_per_s": round(registered / create_s),
        "drain_s": round(drain_s, 3),
        "drain_per_s": round(jobs / drain_s),
        "start_delay_ms": percentiles_ms(delays_ms),
        "early_starts": sum(delay < 0 for delay in delays_ms),
        "extra_runs": len(starts) - jobs,
        "cpu_us_per_execution": round(cpu_s / jobs * 1e6, 2),
    }
