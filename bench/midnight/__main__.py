"""A mixed midnight on three nodes with two workers, in turns with plain jobs.

python -m bench.midnight [--due 100000] [--registered 400000] [--also keys] [--spread-s 10] [--mixes 20] [--rounds 3]
"""

import argparse
import json
import math
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from statistics import median
from typing import Any

from bench import hot_bucket
from bench.midnight.load import TENANT_LIMITS, Load, add_options, loads_of
from bench.support.drain import SAMPLE_EVERY_S, SETTLE_BEFORE_DUE_S, completed, costs, node_pids
from bench.support.machine import describe_machine
from bench.support.measure import take_snapshot
from bench.support.memory import PeakWatch
from bench.support.worker_log import read_confirmations, start_columns
from raftsched.client import LimitScope, SyncClient
from tests.cluster.harness import Cluster
from tests.cluster.processes import now_ms
from tests.waiting import until

PLAIN_JOBS = 200_000
# The jobs that are not due come due after 25 minutes.
_PATIENCE_S = 1_200
_WORKFLOWS_AT_ONCE = 16


def register(cluster: Cluster, load: Load, due_ms: int) -> None:
    due_time = datetime.fromtimestamp(due_ms / 1_000, UTC)
    with SyncClient(list(cluster.addresses.values()), timeout_s=60) as client:
        for tenant, (concurrency, weight) in TENANT_LIMITS.items() if "limits" in load.traits else ():
            client.put_limit(LimitScope.TENANT, tenant, concurrency=concurrency, weight=weight)
        client.create_many(load.jobs(due_time))
        with ThreadPoolExecutor(_WORKFLOWS_AT_ONCE) as pool:
            list(pool.map(client.create_workflow, load.workflows(due_time)))


def is_over(cluster: Cluster, load: Load, due_ms: int) -> bool:
    status = cluster.status(1)
    if status is None or completed(status) < load.due:
        return False
    return not 0 < status.oldest_due_time.ToMilliseconds() < due_ms + _PATIENCE_S * 1_000


def one_run(load: Load, arguments: argparse.Namespace, folder: Path) -> dict[str, Any]:
    with closing(Cluster(folder, session_ttl_ms=10_000, worker_app="bench.midnight.handlers:app")) as cluster:
        for node in cluster.nodes.values():
            node.command[0] = arguments.python
        cluster.start()
        workers = [cluster.start_worker(f"worker-{number}", python=arguments.python) for number in (1, 2)]
        empty, began_s = take_snapshot(cluster), time.time()
        lead_s = 4 + (load.registered + 20 * load.workflow_count) / arguments.creates_per_s
        due_ms = math.ceil(began_s + lead_s) * 1_000
        register(cluster, load, due_ms)
        create_s, settled_ms = time.time() - began_s, due_ms - SETTLE_BEFORE_DUE_S * 1_000
        if now_ms() > settled_ms:
            raise SystemExit(f"creating took {create_s:.1f} s, past the due time: give a lower --creates-per-s")
        until(lambda: now_ms() >= settled_ms, "it is almost due", lead_s + 10)
        before = take_snapshot(cluster)
        with PeakWatch(lambda: node_pids(cluster)).watching() as memory:
            until(lambda: is_over(cluster, load, due_ms), "everything has run", _PATIENCE_S, every_s=SAMPLE_EVERY_S)
        after = take_snapshot(cluster)
        cluster.wait_equal_digests()
        for worker in workers:
            worker.terminate()
    executions, _ = start_columns(cluster.runs_folder)
    assert len(set(executions.tolist())) == load.due, "other executions ran than were due"
    drain_s = (read_confirmations(cluster.runs_folder)[-1][0] - due_ms) / 1_000
    return {
        "drain_per_s": round(load.due / drain_s),
        "last_late_s": round(drain_s - (load.spread_s - 1), 1),
        "create_per_s": round(load.registered / create_s),
        "node_mib": max(memory.peaks_mib().values()),
        **costs(load.due, empty, before, after),
    }


def in_turns(load: Load, arguments: argparse.Namespace) -> dict[str, Any]:
    plain = hot_bucket.parse([f"--jobs={PLAIN_JOBS}", f"--python={arguments.plain_python or arguments.python}"])
    plain_rates, runs = [], []
    for _ in range(arguments.rounds):
        plain_rates.append(hot_bucket.one_run(plain).result["drain_per_s"])
        with tempfile.TemporaryDirectory(prefix="raftsched-midnight-") as folder:
            runs.append(one_run(load, arguments, Path(folder) / "cluster"))
        print(plain_rates[-1], runs[-1]["drain_per_s"], runs[-1]["cpu_us_per_execution"], file=sys.stderr)
    rate = median(run["drain_per_s"] for run in runs)
    return {
        "due": load.due,
        "registered": load.registered,
        "traits": sorted(load.traits),
        "drain_per_s": rate,
        "of_plain": round(rate / median(plain_rates), 3),
        "plain_per_s": plain_rates,
        "runs": runs,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_options(parser)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--creates-per-s", type=float, default=5_000, help="the slowest expected; sets the due time")
    parser.add_argument("--python", default=sys.executable, help="interpreter of nodes and workers")
    parser.add_argument("--plain-python", help="the same for the plain jobs (--python)")
    parser.add_argument("--out", type=Path, default=hot_bucket.RESULTS / "midnight.json")
    arguments = parser.parse_args()
    loads = [in_turns(load, arguments) for load in loads_of(arguments)]
    text = json.dumps({"benchmark": "midnight", **describe_machine(None), "loads": loads}, indent=2)
    arguments.out.write_text(text + "\n")
    print(text)


if __name__ == "__main__":
    main()
