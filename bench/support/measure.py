"""Measures the CPU time, disk use and LMDB commits of running processes from outside, without their cooperation."""

import math
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import lmdb
import psutil

# bench.instructions imports this file beside another commit's source, which the harness may not fit.
if TYPE_CHECKING:
    from tests.cluster.harness import Cluster


@dataclass(frozen=True, slots=True)
class Reading:
    """A process's counters: its CPU time, the bytes of its write calls, and the bytes that it has read from storage.

    The kernel's count of bytes written to storage is of no use: it adds a whole folio when one page of it changes.
    A node's write calls go almost only to its files, since it uses `send` on sockets.
    """

    pid: int
    cpu_s: float
    written_bytes: int
    read_bytes: int


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The counters of a cluster's processes by name, and the sizes of one node's Raft log and store."""

    processes: Mapping[str, Reading]
    log_bytes: int
    store_bytes: int
    # The number of commits, by node and LMDB environment. Each commit flushes the disk at least once.
    commits: Mapping[str, int]


def read_process(pid: int) -> Reading:
    """Returns the counters of a process, including its child processes. Raises psutil.NoSuchProcess."""
    process = psutil.Process(pid)
    cpu_s, written, read = 0.0, 0, 0
    for one in (process, *process.children(recursive=True)):
        times, disk = one.cpu_times(), one.io_counters()
        cpu_s += times.user + times.system
        written += disk.write_chars
        read += disk.read_bytes
    return Reading(pid, cpu_s, written, read)


def environments(data_dir: Path) -> Iterable[Path]:
    """The LMDB environments below a node's directory."""
    return sorted(path.parent for path in data_dir.rglob("data.mdb"))


def commits_of(environment: Path) -> int:
    """Returns the number of write transactions that the LMDB environment has ever committed."""
    # This reads only the meta page, so it needs no lock even while a node has the environment open.
    opened = lmdb.open(str(environment), readonly=True, lock=False, create=False, max_dbs=0, lib_version=0)
    try:
        return int(opened.info()["last_txnid"])
    finally:
        opened.close()


def bytes_on_disk(environment: Path) -> int:
    return sum(path.stat().st_blocks * 512 for path in environment.iterdir() if path.is_file())


def cached_bytes(environment: Path) -> int:
    """Returns how much of an LMDB environment's file is in the page cache."""
    return int(
        subprocess.check_output(["fincore", "--bytes", "--noheadings", "--output=RES", environment / "data.mdb"])
    )


def take_snapshot(cluster: "Cluster") -> Snapshot:
    """Reads the counters of all live processes. The file sizes are those of the node with the lowest id."""
    alive = {process.name: process for process in cluster.processes if process.alive}
    commits = {}
    for number in cluster.nodes:
        for environment in environments(cluster.data_dir(number)):
            commits[f"node-{number} {environment.name}"] = commits_of(environment)
    first = environments(cluster.data_dir(min(cluster.nodes)))
    sizes = {environment.name: bytes_on_disk(environment) for environment in first}
    log_bytes = sum(size for name, size in sizes.items() if "log" in name)
    return Snapshot(
        processes={name: read_process(process.pid) for name, process in alive.items()},
        log_bytes=log_bytes,
        store_bytes=sum(sizes.values()) - log_bytes,
        commits=commits,
    )


def used_between(before: Snapshot, after: Snapshot) -> dict[str, Reading]:
    """Returns what each process used between two snapshots. Omits processes that exited or restarted in between."""
    used = {}
    for name, first in before.processes.items():
        last = after.processes.get(name)
        if last is not None and last.pid == first.pid:
            written, read = last.written_bytes - first.written_bytes, last.read_bytes - first.read_bytes
            used[name] = Reading(first.pid, last.cpu_s - first.cpu_s, written, read)
    return used


def percentile(ordered: Sequence[float], share: float) -> float:
    """Returns the nearest-rank percentile of ascending values, for a `share` from 0 to 1.

    NaN if there are no values.
    """
    return ordered[max(0, math.ceil(share * len(ordered)) - 1)] if ordered else math.nan


def percentiles_ms(values_ms: Iterable[float]) -> dict[str, float]:
    """Returns the p50, p99 and maximum of the durations, rounded to 0.01 ms."""
    ordered = sorted(values_ms)
    return {
        "p50": round(percentile(ordered, 0.50), 2),
        "p99": round(percentile(ordered, 0.99), 2),
        "max": round(ordered[-1], 2) if ordered else math.nan,
    }
