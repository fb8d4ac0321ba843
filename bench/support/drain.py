"""Performs and measures one run of bench.hot_bucket, in which many uniform jobs are due in the same second.

A run starts a cluster and workers, creates the jobs, and waits for the drain: the period from the due time until every
job has completed. The options come from `hot_bucket.parse`.
"""

import argparse
import atexit
import math
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, nullcontext
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from bench.support.drain_statistics import first_starts, flatness, percentiles, start_order
from bench.support.fill import WORKFLOW, Due, Registry, copy_store_to_nodes, move_due
from bench.support.hot_jobs import create_jobs
from bench.support.measure import Snapshot, take_snapshot, used_between
from bench.support.memory import PeakWatch, memory_of
from bench.support.observers import observed
from bench.support.viewers import open_pages, repeated_requests
from bench.support.worker_log import WAIT_VARIABLE, read_confirmations, start_columns
from raftsched.model import levels
from raftsched.v1 import cluster_pb2, execution_pb2
from tests.cluster.harness import Cluster
from tests.cluster.processes import now_ms
from tests.waiting import until

# Lower bounds for the rate of job creation. Without --lead-s, they determine how far ahead the jobs are due.
SLOWEST_CREATE_PER_S = 15_000
SLOWEST_PLAIN_PER_S = 40_000
# Lower bounds, in jobs per second, for changing due times in a preloaded store and for copying it to one node.
SLOWEST_MOVE_PER_S, SLOWEST_COPY_PER_S = 100_000, 1_000_000
SAMPLE_EVERY_S = 0.25
# Creation must finish this long before the due time, so that it does not affect the measurement.
QUIET_BEFORE_DUE_S = 1.0
# The number of executions that are read individually after the drain, as a spot check.
READ_BACK = 200
# Work that is due within this time of the due time is part of the drain. That includes retries, but not the next tick
# of an hourly job.
RETRIES_WITHIN_MS = 1_800_000

DueTime = Callable[[argparse.Namespace], int]
Curve = Sequence[tuple[float, int]]


@dataclass(frozen=True, slots=True)
class Drain:
    """The result of one run.

    `result` has the output fields, and each curve has points of (seconds since the due time, executions so far).
    """

    result: dict[str, Any]
    curves: dict[str, Curve]


def completed(status: cluster_pb2.GetStatusResponse) -> int:
    """Returns the number of executions that have fired and are neither ready nor leased."""
    waiting = sum(queue.ready for queue in status.queues) + sum(worker.leased for worker in status.workers)
    return status.executions - waiting


def is_finished(status: cluster_pb2.GetStatusResponse, jobs: int, due_ms: int) -> bool:
    still_due = (
        status.HasField("oldest_due_time") and status.oldest_due_time.ToMilliseconds() <= due_ms + RETRIES_WITHIN_MS
    )
    return not still_due and status.executions >= jobs and completed(status) >= jobs


def wait_finished(cluster: Cluster, jobs: int, due_ms: int, deadline_s: float) -> None:
    """Waits until the cluster reports that all jobs have finished. The exact end time comes from the workers' logs."""

    def finished() -> bool:
        # Any node's status will do, because a node applies only entries that a quorum has on disk.
        statuses = [status for number in cluster.nodes if (status := cluster.status(number)) is not None]
        newest = max(statuses, key=lambda status: status.applied_index, default=None)
        return newest is not None and is_finished(newest, jobs, due_ms)

    until(finished, "all jobs have run", deadline_s, every_s=SAMPLE_EVERY_S)


def kill_leader_at(cluster: Cluster, jobs: int, share: float) -> dict[str, Any]:
    """Kills the leader once the fraction `share` of the jobs has completed, and restarts it after the election."""

    def far_enough() -> bool:
        status = cluster.status(leader)
        return status is not None and completed(status) >= share * jobs

    leader = cluster.leader()
    until(far_enough, "the leader may be killed", 600.0, every_s=0.02)
    killed_ms = time.time() * 1_000
    cluster.nodes[leader].kill()
    next_leader = cluster.leader()
    elected_ms = time.time() * 1_000
    cluster.nodes[leader].start()
    return {"killed": leader, "next_leader": next_leader, "new_leader_after_ms": round(elected_ms - killed_ms)}


def read_back(cluster: Cluster, job_ids: Sequence[int]) -> int:
    """Asserts that the executions of a random sample of the jobs have succeeded. Returns the size of the sample."""
    chosen = random.sample(job_ids, min(READ_BACK, len(job_ids)))
    for job_id in chosen:
        (execution,) = cluster.api.executions(job_id)
        assert execution.state == execution_pb2.EXECUTION_STATE_SUCCEEDED, execution
    return len(chosen)


def node_pids(cluster: Cluster) -> dict[str, int]:
    return {process.name: process.pid for process in cluster.nodes.values() if process.alive}


def due_time_ms(arguments: argparse.Namespace) -> int:
    """Returns a due time on a whole second, far enough ahead to create all jobs first."""
    return (now_ms() // 1_000 + math.ceil(arguments.lead_s or lead_s(arguments))) * 1_000


def lead_s(*runs: argparse.Namespace) -> int:
    """Returns an upper bound for the time that it takes to create the jobs of all these runs."""
    return math.ceil(4 + sum(map(_filling_s, runs)))


def _filling_s(arguments: argparse.Namespace) -> float:
    if arguments.scattered or arguments.workflows:
        return 10 + arguments.jobs / SLOWEST_MOVE_PER_S + arguments.nodes * arguments.scattered / SLOWEST_COPY_PER_S
    is_slow = arguments.tenants > 1_000 or arguments.payload_bytes or arguments.recurring
    return arguments.jobs / (SLOWEST_CREATE_PER_S if is_slow else SLOWEST_PLAIN_PER_S)


@cache
def built_registry(
    size: int, due: int, handler: str, level: int, data: Path | None, *, workflows: bool
) -> tuple[Path, list[int]]:
    """Builds a preloaded store, which all runs of this process reuse. Returns its directory and the due jobs' ids."""
    directory = Path(tempfile.mkdtemp(prefix="raftsched-registry-", dir=data))
    atexit.register(shutil.rmtree, directory)
    with closing(Registry(directory, level=level)) as registry:
        if workflows:
            return directory, registry.add_workflows(due // len(WORKFLOW), registry.now_ms)
        later_ms = registry.now_ms + 7 * 86_400_000
        return directory, registry.add(size, [Due(registry.now_ms, due)], later_ms=later_ms, handler=handler)


def load_registry(cluster: Cluster, arguments: argparse.Namespace, due_time: DueTime) -> tuple[list[int], int]:
    """Copies a preloaded store to every node. Returns the ids of the due jobs, and their due time in ms."""
    handler = "wait" if arguments.async_handler_ms else arguments.handler
    level = levels.HIGHEST if arguments.python == sys.executable else levels.LEVEL_1
    directory, job_ids = built_registry(
        arguments.scattered, arguments.jobs, handler, level, arguments.data, workflows=arguments.workflows
    )
    due_ms = due_time(arguments)
    move_due(directory, job_ids[:: len(WORKFLOW)] if arguments.workflows else job_ids, due_ms)
    copy_store_to_nodes(directory, {number: cluster.data_dir(number) for number in cluster.nodes})
    return job_ids, due_ms


def start(cluster: Cluster, arguments: argparse.Namespace) -> None:
    for node in cluster.nodes.values():
        node.command[0] = arguments.python
    cluster.start()
    options = [f"--concurrency={arguments.concurrency}"] if arguments.concurrency else []
    environment = {WAIT_VARIABLE: str(arguments.async_handler_ms)} if arguments.async_handler_ms else {}
    for number in range(arguments.workers):
        cluster.start_worker(f"worker-{number + 1}", *options, environment=environment, python=arguments.python)


def measure_drain(
    arguments: argparse.Namespace,
    directory: Path,
    during_drain: Callable[[Cluster], AbstractContextManager[Any]] = nullcontext,
    due_time: DueTime = due_time_ms,
) -> Drain:
    """Measures one run. The context manager `during_drain` is entered just before the due time, and exited when all
    jobs have finished.
    """
    cluster = Cluster(
        directory / "cluster",
        nodes=arguments.nodes,
        session_ttl_ms=arguments.session_ttl_ms,
        worker_app="bench.support.handlers:app",
    )
    job_ids: Sequence[int]
    with ExitStack() as stack:
        stack.callback(cluster.close)
        due_ms, create_s, began = 0, 0.0, time.monotonic()
        is_loaded = arguments.scattered or arguments.workflows
        if is_loaded:
            job_ids, due_ms = load_registry(cluster, arguments, due_time)
            create_s = time.monotonic() - began
        start(cluster, arguments)
        if arguments.pages:
            stack.enter_context(open_pages(cluster, arguments.pages))
        if arguments.repeat_pages:
            stack.enter_context(repeated_requests(cluster))
        empty = take_snapshot(cluster)
        if not is_loaded:
            due_ms = due_time(arguments)
            job_ids, create_s = create_jobs(cluster, arguments, due_ms)
        quiet_from_ms = due_ms - QUIET_BEFORE_DUE_S * 1_000
        if now_ms() > quiet_from_ms:
            raise SystemExit(f"creating took {create_s:.1f} s, which is too close to the due time: raise --lead-s")
        until(lambda: now_ms() >= quiet_from_ms, "the jobs are almost due", due_ms / 1_000 - time.time() + 10)
        observers = stack.enter_context(observed(cluster, arguments.streams)) if arguments.streams else None
        before = take_snapshot(cluster)

        pool = stack.enter_context(ThreadPoolExecutor(1))
        with during_drain(cluster), PeakWatch(lambda: node_pids(cluster)).watching() as memory:
            killing = pool.submit(kill_leader_at, cluster, arguments.jobs, 0.3) if arguments.kill_leader else None
            wait_finished(cluster, arguments.jobs, due_ms, arguments.timeout_s)
        after = take_snapshot(cluster)
        memory_after = {name: memory_of(pid) for name, pid in node_pids(cluster).items()}

        cluster.wait_serving()
        cluster.wait_equal_digests()
        checked = read_back(cluster, job_ids)
        for worker in cluster.workers.values():
            worker.terminate()

    drain = summarize(arguments, cluster.runs_directory, due_ms)
    drain.result.update(
        {
            "create_per_s": round((arguments.scattered or arguments.jobs) / create_s),
            "read_back": checked,
            "memory_mib": {"own_peak_while_draining": memory.peaks_mib(), "afterwards": memory_after},
            **costs(arguments.jobs, empty, before, after),
        }
    )
    if observers is not None:
        drain.result["observers"] = observers
    if killing is not None:
        drain.result["leader_kill"] = killing.result()
    return drain


def summarize(arguments: argparse.Namespace, runs_directory: Path, due_ms: int) -> Drain:
    """Computes the rates, delays and curves of a run from the workers' logs."""
    executions, started_ms = start_columns(runs_directory)
    confirmed = [((at_ms - due_ms) / 1_000, count) for at_ms, count in read_confirmations(runs_directory)]
    ids, first_ms = first_starts(executions, started_ms)
    delays_ms = started_ms - due_ms
    drain_s = confirmed[-1][0]
    settings = ("jobs", "nodes", "workers", "payload_bytes", "tenants", "recurring", "scattered", "async_handler_ms")
    result: dict[str, Any] = {
        **{name: getattr(arguments, name) for name in settings},
        "drain_s": round(drain_s, 3),
        "drain_per_s": round(arguments.jobs / drain_s),
        "flatness": flatness(confirmed, arguments.jobs),
        "start_delay_ms": percentiles(delays_ms),
        "start_order": start_order(ids, first_ms),
        "early_starts": int((delays_ms < 0).sum()),
        "executions_started": len(ids),
        "extra_runs": len(executions) - len(ids),
        "completions_confirmed": confirmed[-1][1],
    }
    step = max(1, len(delays_ms) // 2_000)
    delays_ms.sort()
    started = [(float(delays_ms[at]) / 1_000, at + 1) for at in range(0, len(delays_ms), step)]
    return Drain(result, {"started": started, "completion confirmed": confirmed})


def costs(jobs: int, empty: Snapshot, before: Snapshot, after: Snapshot) -> dict[str, Any]:
    """Returns the CPU and disk use per job, from snapshots taken before creation, before the drain and after it."""
    used = used_between(before, after)
    cpu = {name: round(reading.cpu_s / jobs * 1e6, 2) for name, reading in used.items()}
    written = {name: round(reading.written_bytes / jobs) for name, reading in used.items() if name.startswith("node-")}
    return {
        "cpu_us_per_execution": {**cpu, "total": round(sum(cpu.values()), 2)},
        "disk_bytes_per_job_created": {
            "log": round((before.log_bytes - empty.log_bytes) / jobs),
            "store": round((before.store_bytes - empty.store_bytes) / jobs),
        },
        "disk_bytes_per_execution": {
            "log": round((after.log_bytes - before.log_bytes) / jobs),
            "store": round((after.store_bytes - before.store_bytes) / jobs),
        },
        "written_bytes_per_execution": written,
        "read_bytes_per_execution": {name: round(used[name].read_bytes / jobs) for name in written},
        "commits": {name: count - before.commits.get(name, 0) for name, count in after.commits.items()},
    }
