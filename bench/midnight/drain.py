"""Measures one run of the mixed workload on a cluster with two workers."""

import math
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from bench.midnight.load import DEFAULT_CONCURRENCY, DEFAULT_RATE_PER_S, TENANT_LIMITS, Load
from bench.midnight.stores import DUE_MS, filled_store_of
from bench.support.drain import QUIET_BEFORE_DUE_S, completed, costs, node_pids
from bench.support.fill import copy_store_to_nodes, evict, flush_and_reload
from bench.support.measure import percentiles_ms, take_snapshot
from bench.support.memory import PeakWatch
from bench.support.pages import pages_of
from bench.support.worker_log import WAIT_VARIABLE, read_confirmations, start_columns
from raftsched.client import LimitScope, SyncClient, TlsFiles
from tests.cluster.clocks import Clock
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import now_ms
from tests.waiting import until

# The due time is far enough ahead to create jobs with the default traits at this rate.
SLOWEST_CREATES_PER_S = 10_000
# A run must finish before the remaining jobs come due, which begins 25 minutes after the due time.
_TIMEOUT_S = 1_200
# A status costs a node with a backlog several milliseconds. The exact end comes from the workers' logs.
_STATUS_EVERY_S = 1.0
_WORKFLOWS_AT_ONCE = 16


@dataclass(frozen=True, slots=True)
class Setup:
    """How a load is run. `python -m bench.midnight --help` explains the fields."""

    nodes: int = 3
    python: str = sys.executable
    creates_per_s: float = SLOWEST_CREATES_PER_S
    protected: bool = False
    handler_ms: float = 0.0
    stores: Path | None = None
    start_s: int = 20


def client_of(cluster: Cluster, addresses: list[str]) -> SyncClient:
    protection = cluster.protection
    credentials, token = (TlsFiles(protection.authority), protection.client_token) if protection else (None, None)
    return SyncClient(addresses, timeout_s=60, credentials=credentials, token=token)


def register(cluster: Cluster, load: Load, due_ms: int) -> None:
    due_time = datetime.fromtimestamp(due_ms / 1_000, UTC)
    with client_of(cluster, list(cluster.addresses.values())) as client:
        for tenant, (concurrency, weight) in TENANT_LIMITS.items() if "limits" in load.traits else ():
            client.put_limit(LimitScope.TENANT, tenant, concurrency=concurrency, weight=weight)
        if "default-limit" in load.traits:
            client.put_limit(LimitScope.TENANT, "*", concurrency=DEFAULT_CONCURRENCY, rate_per_s=DEFAULT_RATE_PER_S)
        client.create_many(load.jobs(due_time))
        with ThreadPoolExecutor(_WORKFLOWS_AT_ONCE) as pool:
            list(pool.map(client.create_workflow, load.workflows(due_time)))


def is_over(cluster: Cluster, load: Load, due_ms: int) -> bool:
    """Whether all due executions have fired and run, and no retry is still scheduled."""
    status = cluster.status(1)
    if status is None or completed(status) < load.due:
        return False
    return not 0 < status.oldest_due_time.ToMilliseconds() < due_ms + _TIMEOUT_S * 1_000


def stored_bytes(cluster: Cluster) -> int:
    """Returns the size of the pages that the first node's store uses. Its file also contains free pages."""
    pages = pages_of(cluster.data_dir(1) / "state")
    return pages.used * pages.page_bytes


def drain(cluster: Cluster, load: Load, due_ms: int, ahead_ms: int = 0) -> dict[str, Any]:
    """Waits until the registered jobs have run, and returns the resources that were used.

    `due_ms` is a time on the cluster's clock, which is `ahead_ms` ahead of this process's.
    """
    quiet_from_ms = due_ms - ahead_ms - QUIET_BEFORE_DUE_S * 1_000
    if (left_s := (quiet_from_ms - now_ms()) / 1_000) < 0:
        raise SystemExit(f"ready {-left_s:.1f} s too late: lower --creates-per-s, or with --stores raise --start-s")
    until(lambda: now_ms() >= quiet_from_ms, "the jobs are almost due", left_s + 10)
    before, jobs_bytes = take_snapshot(cluster), stored_bytes(cluster)
    with PeakWatch(lambda: node_pids(cluster)).watching() as memory:
        until(lambda: is_over(cluster, load, due_ms), "all jobs have run", _TIMEOUT_S, every_s=_STATUS_EVERY_S)
    for address in cluster.addresses.values():
        # A linearizable read makes the node commit its store, so that the last writes are counted too.
        with client_of(cluster, [address]) as client:
            client.get_execution(1, linearizable=True)
    used = costs(load.due, before, take_snapshot(cluster))
    return {
        "node_mib": max(memory.peaks_mib().values()),
        "stored_bytes_per_job": round(jobs_bytes / load.registered),
        "stored_bytes_per_execution": round((stored_bytes(cluster) - jobs_bytes) / load.due),
        **used,
    }


def register_and_drain(cluster: Cluster, load: Load, creates_per_s: float) -> tuple[int, dict[str, Any]]:
    """Runs the load on a started cluster with workers. Returns the due time in ms, and the resources that were used."""
    began_s = time.time()
    due_ms = math.ceil(began_s + 4 + load.create_effort / creates_per_s) * 1_000
    register(cluster, load, due_ms)
    create_per_s = round(load.registered / (time.time() - began_s))
    return due_ms, {"create_per_s": create_per_s, **drain(cluster, load, due_ms)}


def preload(cluster: Cluster, store: Path, clock: Clock, start_s: int, *, cold: bool = False) -> int:
    """Gives each node a copy of the store, and sets the clock to `start_s` before DUE_MS. Returns its offset in ms.

    The copies are in the page cache, unless they are to be `cold`.
    """
    for number in cluster.nodes:
        copy_store_to_nodes(store, {number: cluster.data_dir(number)})
        (evict if cold else flush_and_reload)(cluster.data_dir(number) / "state" / "data.mdb")
    ahead_s = DUE_MS // 1_000 - start_s - math.ceil(time.time())
    clock.set_offset(ahead_s)
    return ahead_s * 1_000


def one_run(load: Load, directory: Path, setup: Setup) -> dict[str, Any]:
    clock = Clock(directory / "clock")
    environment = {WAIT_VARIABLE: str(setup.handler_ms), **(clock.environment if setup.stores else {})}
    cluster = Cluster(
        directory,
        nodes=setup.nodes,
        session_ttl_ms=10_000,
        worker_app="bench.midnight.handlers:app",
        protected=setup.protected,
        machines=dict.fromkeys(range(1, setup.nodes + 1), Machine(environment=environment, python=setup.python)),
    )
    with closing(cluster):
        if setup.stores:
            ahead_ms = preload(cluster, filled_store_of(setup.python, load, setup.stores), clock, setup.start_s)
        cluster.start()
        workers = [
            cluster.start_worker(f"worker-{number}", python=setup.python, environment=environment) for number in (1, 2)
        ]
        if setup.stores:
            due_ms, used = DUE_MS, drain(cluster, load, DUE_MS, ahead_ms)
        else:
            due_ms, used = register_and_drain(cluster, load, setup.creates_per_s)
        cluster.wait_equal_digests()
        for worker in workers:
            worker.terminate()
    executions, starts_ms = start_columns(cluster.runs_directory)
    assert len(set(executions.tolist())) == load.due, "other executions ran than were due"
    drain_s = (read_confirmations(cluster.runs_directory)[-1][0] - due_ms) / 1_000
    return {
        "drain_s": round(drain_s, 1),
        "drain_per_s": round(load.due / drain_s),
        "last_late_s": round(drain_s - (load.spread_s - 1), 1),
        "start_delay_ms": percentiles_ms((starts_ms - due_ms).tolist()),
        **used,
    }
