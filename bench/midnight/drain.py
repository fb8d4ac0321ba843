"""Measures one run of the mixed workload on three nodes with two workers."""

import math
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from bench.midnight.load import TENANT_LIMITS, Load
from bench.support.drain import QUIET_BEFORE_DUE_S, SAMPLE_EVERY_S, completed, costs, node_pids
from bench.support.measure import percentiles_ms, take_snapshot
from bench.support.memory import PeakWatch
from bench.support.worker_log import read_confirmations, start_columns
from raftsched.client import LimitScope, SyncClient, TlsFiles
from tests.cluster.harness import Cluster
from tests.cluster.processes import now_ms
from tests.waiting import until

# The due time is far enough ahead to create jobs with the default traits at this rate.
SLOWEST_CREATES_PER_S = 10_000
# A run must finish before the remaining jobs come due, which begins 25 minutes after the due time.
_TIMEOUT_S = 1_200
_WORKFLOWS_AT_ONCE = 16


def register(cluster: Cluster, load: Load, due_ms: int) -> None:
    due_time = datetime.fromtimestamp(due_ms / 1_000, UTC)
    protection = cluster.protection
    credentials, token = (TlsFiles(protection.authority), protection.client_token) if protection else (None, None)
    with SyncClient(list(cluster.addresses.values()), timeout_s=60, credentials=credentials, token=token) as client:
        for tenant, (concurrency, weight) in TENANT_LIMITS.items() if "limits" in load.traits else ():
            client.put_limit(LimitScope.TENANT, tenant, concurrency=concurrency, weight=weight)
        client.create_many(load.jobs(due_time))
        with ThreadPoolExecutor(_WORKFLOWS_AT_ONCE) as pool:
            list(pool.map(client.create_workflow, load.workflows(due_time)))


def is_over(cluster: Cluster, load: Load, due_ms: int) -> bool:
    """Whether all due executions have fired and run, and no retry is still scheduled."""
    status = cluster.status(1)
    if status is None or completed(status) < load.due:
        return False
    return not 0 < status.oldest_due_time.ToMilliseconds() < due_ms + _TIMEOUT_S * 1_000


def register_and_drain(cluster: Cluster, load: Load, creates_per_s: float) -> tuple[int, dict[str, Any]]:
    """Runs the load on a started cluster with workers. Returns the due time in ms, and the resources that were used."""
    empty, began_s = take_snapshot(cluster), time.time()
    lead_s = 4 + load.create_effort / creates_per_s
    due_ms = math.ceil(began_s + lead_s) * 1_000
    register(cluster, load, due_ms)
    create_s, quiet_from_ms = time.time() - began_s, due_ms - QUIET_BEFORE_DUE_S * 1_000
    if now_ms() > quiet_from_ms:
        raise SystemExit(f"creating took {create_s:.1f} s, past the due time: give a lower --creates-per-s")
    until(lambda: now_ms() >= quiet_from_ms, "the jobs are almost due", lead_s + 10)
    before = take_snapshot(cluster)
    with PeakWatch(lambda: node_pids(cluster)).watching() as memory:
        until(lambda: is_over(cluster, load, due_ms), "all jobs have run", _TIMEOUT_S, every_s=SAMPLE_EVERY_S)
    after = take_snapshot(cluster)
    return due_ms, {
        "create_per_s": round(load.registered / create_s),
        "node_mib": max(memory.peaks_mib().values()),
        **costs(load.due, empty, before, after),
    }


def one_run(
    load: Load,
    directory: Path,
    python: str = sys.executable,
    creates_per_s: float = SLOWEST_CREATES_PER_S,
    *,
    protected: bool = False,
) -> dict[str, Any]:
    app = "bench.midnight.handlers:app"
    with closing(Cluster(directory, session_ttl_ms=10_000, worker_app=app, protected=protected)) as cluster:
        for node in cluster.nodes.values():
            node.command[0] = python
        cluster.start()
        workers = [cluster.start_worker(f"worker-{number}", python=python) for number in (1, 2)]
        due_ms, used = register_and_drain(cluster, load, creates_per_s)
        cluster.wait_equal_digests()
        for worker in workers:
            worker.terminate()
    executions, starts_ms = start_columns(cluster.runs_directory)
    assert len(set(executions.tolist())) == load.due, "other executions ran than were due"
    drain_s = (read_confirmations(cluster.runs_directory)[-1][0] - due_ms) / 1_000
    return {
        "drain_per_s": round(load.due / drain_s),
        "last_late_s": round(drain_s - (load.spread_s - 1), 1),
        "start_delay_ms": percentiles_ms((starts_ms - due_ms).tolist()),
        **used,
    }
