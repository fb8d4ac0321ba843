"""One drain of one peer: N jobs that are due at one instant, until all completions are recorded durably."""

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
# While handlers are still being called only the size of their notes is looked at; then the server is asked, so that
# asking costs nothing that would be missing to the peer.
POLL_INTERVAL_S = 0.02
QUERY_INTERVAL_S = 0.005


@dataclass
class RunProcesses:
    """The processes of one run and where they write."""

    directory: Path
    workers: list[subprocess.Popen[bytes]] = field(default_factory=list)

    @property
    def starts_directory(self) -> Path:
        return self.directory / "starts"

    def environment(self, url: str, more: Mapping[str, str]) -> dict[str, str]:
        return {**os.environ, "BENCH_URL": url, "BENCH_STARTS": str(self.starts_directory), **more}

    def stop_workers(self) -> None:
        """Ends them and all they started."""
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
    """What the measuring needs to know of a peer. A peer is installed once, and started anew for every run."""

    name: ClassVar[str]
    packages: ClassVar[Sequence[str]]
    store: ClassVar[str]
    # Creation is never slower than this, which decides how far ahead the jobs are due.
    slowest_create_per_s: ClassVar[int]
    # One that needs minutes for what others do in seconds is measured with fewer jobs.
    is_slow: ClassVar[bool] = False
    # Whether its scripts take the jobs of a mixed midnight, from the file that BENCH_MIXED names.
    supports_mixed_workload: ClassVar[bool] = False
    worker_settings: ClassVar[Mapping[str, Any]]
    server_settings: ClassVar[Mapping[str, str]]

    @abstractmethod
    def install(self) -> None:
        """Raises CannotInstall."""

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
        """Once the server runs: tables and the like."""

    @abstractmethod
    def run_maintenance(self) -> None:
        """After the jobs were created: what the server would do by itself if they came due later."""

    @abstractmethod
    def create_command(self) -> list[str]:
        """To be followed by the number of jobs and the due time in ms."""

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
    """Raises RuntimeError with the end of what the command said."""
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
    """What one run consists of. `lead_s` is from the first create to the due time, by the number of jobs if None."""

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
    """One run, in an empty directory. Whatever it started has ended when it returns."""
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
        raise RuntimeError(f"creating took {create_s:.1f} s, too long before the due time: give --lead-s")
    until(lambda: now_ms() >= quiet_from_ms, "it is almost due", lead_s + 10)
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
