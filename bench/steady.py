"""Runs a cluster under constant load for minutes, and measures start delays and the growth of memory and files.

    python -m bench.steady --minutes 10 [--rate 10000] [--creates-per-s 200] [--nodes 3] [--workers 2]

`--rate` cron jobs come due at every whole second. One-off jobs are created concurrently, one per call, each due a
second later. The exit code is 1 if a target under `aims` was missed.

Output fields:
* missing: the number of due occurrences minus the number of starts. Positive means lost runs, and negative means
  repeated runs.
* samples: sizes, summed over all nodes, every 5 s. `own_mib` is private memory. `log_mib` and `store_mib` are file
  sizes, and `..._free_mib` is the space in those files that awaits reuse. The PNG plots the samples.
* growth: for each size, the `mean` and the trend `per_minute`, the growth `in_all` at that trend, and that growth
  relative to the mean (`in_all_by_mean`). It covers only the second half of the run, because the Raft log first fills
  up to its 10,000 entries.
* grows: the sizes that should be stable, but grew by more than 5 % and more than 1 MiB.
"""

import argparse
import json
import math
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Any

import numpy as np

from bench.support.drain_curve import draw
from bench.support.drain_statistics import Numbers, percentiles
from bench.support.machine import OUT, describe_run
from bench.support.measure import bytes_on_disk, environments, take_snapshot, used_between
from bench.support.memory import private_bytes
from bench.support.pages import pages_of
from bench.support.worker_log import start_columns
from raftsched.v1 import job_pb2
from tests.cluster.harness import Cluster
from tests.cluster.ledger import timestamp
from tests.cluster.processes import now_ms
from tests.waiting import sleep_while, until

BATCH = 5_000
SAMPLE_EVERY_S = 5.0
# Growth is ignored during this fraction of the run, while caches and the Raft log fill up.
WARM_UP_SHARE = 0.5
CREATORS = 16
CREATED_AHEAD_MS = 1_000
DELAY_P99_AIM_MS = 500.0
# A size counts as growing if it gains more than this fraction of its mean after the warm-up, and also more than
# GROWTH_AIM_MIB over all nodes. Smaller changes cannot be distinguished from noise.
GROWTH_AIM = 0.05
GROWTH_AIM_MIB = 1.0
# At least this fraction of the planned one-off jobs must have been created.
CREATED_AIM = 0.99
MIB = 1 << 20


def cron_batches(rate: int, period_s: int) -> Iterator[job_pb2.BatchCreateJobsRequest]:
    """Yields requests for cron jobs that recur every `period_s`, staggered so that `rate` jobs are due each second."""
    for second in range(period_s):
        expression = f"{','.join(map(str, range(second, 60, period_s)))} * * * * *"
        for first in range(0, rate, BATCH):
            job = job_pb2.Job(handler="timed", overlap=job_pb2.OVERLAP_POLICY_ALLOW)
            job.cron.expression = expression
            size = min(BATCH, rate - first)
            yield job_pb2.BatchCreateJobsRequest(jobs=[job] * size, request_id=uuid.uuid4().hex)


class Creator:
    """Creates one-off jobs at a constant rate, and records the latency and due time of each."""

    def __init__(self, cluster: Cluster, per_s: float) -> None:
        self._cluster = cluster
        self._per_s = per_s
        self._stopped = threading.Event()
        self.create_ms: list[float] = []
        self.due_ms: list[int] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(CREATORS) as pool:
            threads: list[Future[None]] = []
            if self._per_s:
                threads = [pool.submit(self._run, number) for number in range(CREATORS)]
            try:
                yield
            finally:
                self._stopped.set()
        for thread in threads:
            thread.result()

    def _run(self, number: int) -> None:
        every_s = CREATORS / self._per_s
        next_s = time.monotonic() + every_s * number / CREATORS
        while not self._stopped.wait(max(0.0, next_s - time.monotonic())):
            next_s += every_s
            due_ms = now_ms() + CREATED_AHEAD_MS
            began = time.perf_counter()
            self._cluster.api.create(job_pb2.Job(handler="timed", run_at=timestamp(due_ms)))
            self.create_ms.append((time.perf_counter() - began) * 1_000)
            self.due_ms.append(due_ms)


def sample(cluster: Cluster) -> dict[str, float]:
    """Returns the private memory, file sizes and free space in files, in MiB, summed over all nodes."""
    result = {"own_mib": 0.0, "log_mib": 0.0, "log_free_mib": 0.0, "store_mib": 0.0, "store_free_mib": 0.0}
    for number, process in cluster.nodes.items():
        result["own_mib"] += private_bytes(process.pid) / MIB
        for environment in environments(cluster.data_dir(number)):
            kind = "log" if "log" in environment.name else "store"
            pages = pages_of(environment)
            result[f"{kind}_free_mib"] += pages.free * pages.page_bytes / MIB
            result[f"{kind}_mib"] += bytes_on_disk(environment) / MIB
    return {name: round(value, 2) for name, value in result.items()}


def watch(cluster: Cluster, seconds: float) -> list[dict[str, float]]:
    """Takes samples for `seconds`, and returns them. The key `second` is a sample's time since the start."""
    began, samples = time.monotonic(), []
    while (second := time.monotonic() - began) < seconds:
        samples.append({"second": round(second, 1), **sample(cluster)})
        sleep_while("the load until the next sample", min(SAMPLE_EVERY_S, max(0.0, began + seconds - time.monotonic())))
    return samples


def growth_per_minute(seconds: Sequence[float], values: Sequence[float]) -> float:
    """Returns the Theil–Sen slope (the median slope over all pairs), which resists outliers. 0 for a single sample."""
    slopes = [
        (values[later] - values[earlier]) / (seconds[later] - seconds[earlier])
        for later in range(len(values))
        for earlier in range(later)
        if seconds[later] > seconds[earlier]
    ]
    return 60 * median(slopes) if slopes else 0.0


def growth(samples: Sequence[dict[str, float]]) -> dict[str, Any]:
    """Returns the mean and the trend of each sampled size after the warm-up; see `growth` in the module docstring."""
    after = [one for one in samples if one["second"] >= WARM_UP_SHARE * samples[-1]["second"]]
    seconds = [one["second"] for one in after]
    minutes = (seconds[-1] - seconds[0]) / 60
    result = {}
    for name in sorted(samples[0].keys() - {"second"}):
        values = [one[name] for one in after]
        per_minute, mean = growth_per_minute(seconds, values), sum(values) / len(values)
        result[name] = {
            "mean": round(mean, 1),
            "per_minute": round(per_minute, 3),
            "in_all": round(per_minute * minutes, 2),
            "in_all_by_mean": round(per_minute * minutes / mean, 3) if mean else 0.0,
        }
    return result


def count_missing(scheduled_ms: Numbers, from_ms: int, to_ms: int, rate: int, created_due_ms: Sequence[int]) -> int:
    """Returns how many occurrences that were due from `from_ms` to `to_ms` did not start; negative for repeats."""
    inside = (scheduled_ms >= from_ms) & (scheduled_ms < to_ms)
    created = sum(from_ms <= due_ms < to_ms for due_ms in created_due_ms)
    return (to_ms - from_ms) // 1_000 * rate + created - int(inside.sum())


def run(arguments: argparse.Namespace, directory: Path) -> tuple[dict[str, Any], list[dict[str, float]]]:
    cluster = Cluster(
        directory / "cluster", nodes=arguments.nodes, session_ttl_ms=10_000, worker_app="bench.support.handlers:app"
    )
    seconds = arguments.minutes * 60
    try:
        cluster.start()
        for number in range(arguments.workers):
            cluster.start_worker(f"worker-{number + 1}")
        for request in cron_batches(arguments.rate, arguments.period_s):
            cluster.api.call(lambda node, request=request: node.jobs.BatchCreateJobs(request, timeout=60.0))
        # After one full period, every second has its full number of due jobs.
        sleep_while("every job has begun to recur", arguments.period_s)
        cluster.wait_caught_up()
        from_ms = (now_ms() // 1_000 + 1) * 1_000
        before = take_snapshot(cluster)
        creator = Creator(cluster, arguments.creates_per_s)
        with creator.running():
            samples = watch(cluster, seconds)
        to_ms = now_ms() // 1_000 * 1_000
        after = take_snapshot(cluster)
        until(lambda: now_ms() > to_ms + 2 * CREATED_AHEAD_MS, "the last created job is due")
        for worker in cluster.workers.values():
            worker.terminate(60.0)
    finally:
        cluster.close()
    scheduled_ms, started_ms = start_columns(cluster.runs_directory)
    scheduled_ms = scheduled_ms.astype(np.int64)
    inside = (scheduled_ms >= from_ms) & (scheduled_ms < to_ms)
    delays_ms = (started_ms - scheduled_ms)[inside]
    minute = ((scheduled_ms[inside] - from_ms) // 60_000).astype(np.int64)
    used = used_between(before, after)
    executions = len(delays_ms)
    result = {
        **{name: getattr(arguments, name) for name in ("nodes", "workers", "minutes", "rate", "creates_per_s")},
        "executions": executions,
        "executions_per_s": round(executions / ((to_ms - from_ms) / 1_000)),
        "missing": count_missing(scheduled_ms, from_ms, to_ms, arguments.rate, creator.due_ms),
        "start_delay_ms": percentiles(delays_ms),
        "start_delay_p99_ms_by_minute": [
            percentiles(delays_ms[minute == number])["p99"] for number in range(math.ceil(arguments.minutes))
        ],
        "early_starts": int((delays_ms < 0).sum()),
        "created": len(creator.create_ms),
        "create_ms": percentiles(np.array(creator.create_ms)),
        "growth": growth(samples),
        "cpu_percent_of_a_core": {
            name: round(100 * reading.cpu_s / ((to_ms - from_ms) / 1_000), 1) for name, reading in used.items()
        },
    }
    return result, samples


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--rate", type=int, default=10_000, help="recurring executions per second (10,000)")
    parser.add_argument("--period-s", type=int, default=10, choices=(1, 2, 5, 10, 20, 30, 60))
    parser.add_argument("--creates-per-s", type=float, default=200.0, help="one-off jobs created per second (200)")
    parser.add_argument("--nodes", type=int, default=3, choices=(1, 3, 5))
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--data", type=Path, help="parent directory for the nodes' data (a temporary directory)")
    parser.add_argument("--out", type=Path, default=OUT, help="directory for the JSON and PNG (build/bench)")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="raftsched-steady-", dir=arguments.data) as directory:
        result, samples = run(arguments, Path(directory))
    # The store's file is not checked, since it grows with every execution that it records. The log's free pages are not
    # checked either, since they fluctuate with compaction; a leak there would show in the log's file size.
    grows = [
        name
        for name in ("own_mib", "log_mib", "store_free_mib")
        if result["growth"][name]["in_all_by_mean"] > GROWTH_AIM and result["growth"][name]["in_all"] > GROWTH_AIM_MIB
    ]
    document = {
        "benchmark": "steady",
        **describe_run(arguments.data),
        **result,
        "aims": {
            "start_delay_p99_ms": DELAY_P99_AIM_MS,
            "growth_in_all_by_mean": GROWTH_AIM,
            "created_share": CREATED_AIM,
        },
        "grows": grows,
        "aims_met": result["start_delay_ms"]["p99"] <= DELAY_P99_AIM_MS
        and not grows
        and not result["missing"]
        and not result["early_starts"]
        and result["created"] >= CREATED_AIM * arguments.creates_per_s * arguments.minutes * 60,
        "samples": samples,
    }
    arguments.out.mkdir(parents=True, exist_ok=True)
    files = arguments.out / f"steady_{arguments.rate}"
    text = json.dumps(document, indent=2)
    files.with_suffix(".json").write_text(text + "\n")
    shown = ("own_mib", "log_mib", "store_free_mib")
    curves = {name: [(one["second"], one[name]) for one in samples] for name in shown}
    title = f"{arguments.rate:,} executions/s"
    draw(files.with_suffix(".png"), title, curves, x_label="seconds", y_label="MiB, all nodes together")
    print(json.dumps({name: value for name, value in document.items() if name != "samples"}, indent=2))
    return 0 if document["aims_met"] else 1


if __name__ == "__main__":
    sys.exit(main())
