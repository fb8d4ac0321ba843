"""Measures searches in the payloads of many jobs, and whether a running search delays the starts of other jobs.

    python -m bench.search [--jobs 1000000] [--starts 200] [--large 0] [--nodes 1]

The jobs have payloads like those of tasks, every tenth has a job key, and all have run. The searches go to the
leader. The exit code is 1 if a target in `aims` was missed.

Output fields:
* searches: for jobs and for executions, by filter field. recent_hit_s is the time until the SDK yields the item that
  is the 1,000th newest. full_scan_s is the time until it has shown that there is no other.
* start_after_due_ms: the time from a job's `run_at` to its handler call, while the cluster is `idle`, and while it is
  `searching`: another process repeats a search by `text` that matches nothing.
"""

import argparse
import json
import multiprocessing
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from multiprocessing.synchronize import Event
from pathlib import Path
from typing import Any

from bench.latency import schedule_starts
from bench.support.machine import describe_run
from bench.support.measure import percentiles_ms
from bench.support.worker_log import read_starts
from raftsched.client import JobSpec, SyncClient
from raftsched.model.limits import PAYLOAD_MAX_BYTES
from tests.cluster.harness import Cluster
from tests.cluster.processes import now_ms
from tests.waiting import DEADLINE_S, until

RECENT_HIT_AIM_S = 1.0
ADDED_P99_AIM_MS = 25.0
RECENT = 1_000
FIRST_ORDER = 10_000_000
NAMES = ("Smith", "Müller", "García", "Nguyen", "O'Brien")


def specs(count: int) -> Iterator[JobSpec]:
    for order in range(FIRST_ORDER, FIRST_ORDER + count):
        named = {"order_id": order, "customer": NAMES[order % len(NAMES)], "items": [order % 97, order % 89]}
        payload = json.dumps({"args": [], "kwargs": named}).encode()
        yield JobSpec("noop", payload=payload, key=None if order % 10 else f"order-{order}")


def large_specs(count: int) -> Iterator[JobSpec]:
    """Yields jobs with the payloads that are slowest to search: the largest ones, full of escapes."""
    item = json.dumps(NAMES).encode() + b","
    payload = b"[" + item * (PAYLOAD_MAX_BYTES // len(item) - 1) + b"0]"
    return (JobSpec("noop", payload=payload) for _ in range(count))


def time_search(search: Callable[..., Iterator[Any]], **where: str) -> dict[str, float]:
    began_s, found = time.monotonic(), search(**where)
    next(found)
    recent_hit_s = time.monotonic() - began_s
    assert not [*found], "only one item matches"
    return {"recent_hit_s": round(recent_hit_s, 3), "full_scan_s": round(time.monotonic() - began_s, 2)}


def time_searches(client: SyncClient, jobs: int) -> dict[str, dict[str, dict[str, float]]]:
    order = (FIRST_ORDER + max(0, jobs - RECENT)) // 10 * 10
    filters = {"text": str(order), "payload_contains": f"order_id={order}", "key": f"order-{order}"}
    searches: dict[str, Callable[..., Iterator[Any]]] = {"jobs": client.list, "executions": client.find_executions}
    return {
        name: {field: time_search(search, **{field: value}) for field, value in filters.items()}
        for name, search in searches.items()
    }


def search_until(address: str, has_begun: Event, must_stop: Event) -> None:
    with SyncClient([address]) as client:
        while not must_stop.is_set():
            assert not [*client.list(text="absent", on_progress=lambda _: has_begun.set())]
            has_begun.set()


def run_starts(cluster: Cluster, count: int) -> dict[int, int]:
    """Runs jobs, and returns their due times in ms by execution id."""
    due_ms = schedule_starts(cluster, count)
    until(lambda: now_ms() > max(due_ms.values()), "all are due")
    cluster.wait_drained()
    return {cluster.api.executions(job_id)[0].id: time_ms for job_id, time_ms in due_ms.items()}


def run_starts_while_searching(cluster: Cluster, address: str, count: int) -> dict[int, int]:
    context = multiprocessing.get_context("spawn")
    has_begun, must_stop = context.Event(), context.Event()
    searcher = context.Process(target=search_until, args=(address, has_begun, must_stop))
    searcher.start()
    try:
        assert has_begun.wait(DEADLINE_S), "the search has not begun"
        return run_starts(cluster, count)
    finally:
        must_stop.set()
        searcher.join()
        assert searcher.exitcode == 0, "the search has failed"


def measure(cluster: Cluster, arguments: argparse.Namespace) -> tuple[dict[str, Any], dict[str, dict[str, float]]]:
    address = cluster.addresses[cluster.leader()]
    cluster.start_worker("worker")
    with SyncClient([address]) as client:
        for spec in large_specs(arguments.large):
            client.create_spec(spec)
        client.create_many(specs(arguments.jobs))
        cluster.wait_drained(deadline_s=1_800)
        cluster.commit_states()
        searches = time_searches(client, arguments.jobs)
    due_ms = {
        "idle": run_starts(cluster, arguments.starts),
        "searching": run_starts_while_searching(cluster, address, arguments.starts),
    }
    for worker in cluster.workers.values():
        worker.terminate()
    started_ms = dict(read_starts(cluster.runs_directory))
    return searches, {
        case: percentiles_ms([started_ms[execution] - time_ms for execution, time_ms in of_case.items()])
        for case, of_case in due_ms.items()
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=1_000_000, help="jobs to search in (1000000)")
    parser.add_argument("--starts", type=int, default=200, help="jobs whose start is timed, in each case (200)")
    parser.add_argument("--large", type=int, default=0, help="further, older jobs with a payload of 4 MiB (0)")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3, 5))
    parser.add_argument("--data", type=Path, help="parent directory for the nodes' data (a temporary directory)")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="raftsched-search-", dir=arguments.data) as directory:
        app = "bench.support.handlers:app"
        with Cluster(
            Path(directory), nodes=arguments.nodes, session_ttl_ms=10_000, worker_app=app
        ).running() as cluster:
            searches, starts = measure(cluster, arguments)
    slowest_hit_s = max(one["recent_hit_s"] for by_field in searches.values() for one in by_field.values())
    added_ms = starts["searching"]["p99"] - starts["idle"]["p99"]
    document = {
        "benchmark": "search",
        **describe_run(arguments.data),
        **{name: getattr(arguments, name) for name in ("nodes", "jobs", "large", "starts")},
        "searches": searches,
        "start_after_due_ms": starts,
        "aims": {"recent_hit_s": RECENT_HIT_AIM_S, "added_p99_ms": ADDED_P99_AIM_MS},
        "aims_met": slowest_hit_s <= RECENT_HIT_AIM_S and added_ms <= ADDED_P99_AIM_MS,
    }
    print(json.dumps(document, indent=2))
    return 0 if document["aims_met"] else 1


if __name__ == "__main__":
    sys.exit(main())
