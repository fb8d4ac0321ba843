"""Measures failover: kills the leader repeatedly under load, and reports the pause in dispatching and any lost runs.

    python -m bench.failover [--kills 50]

The nodes and workers are real processes, and the leader gets SIGKILL at random moments. Each killed node restarts and
catches up before the next kill. The exit code is 1 if a target was missed.

Output fields:
* first_dispatch_after_kill_ms: the time until the first start of an execution that came due after the kill.
* new_leader_after_kill_ms: the time until another node reports that it is the leader and has a quorum.
* whole_after_kill_ms: the time until the killed node has restarted and caught up. Most of it is Python's startup.
* create_ms: the latency of a create, for a client that retries on any node with the same request id.
* create_errors: that client's failed attempts, by gRPC status.
* targets: the number of occurrences that had to run.
* runs: the number of handler calls.
* lost: occurrences that did not run within 20 s. Must be 0.
* unexpected, findings: the number of other violations, such as early runs, double completions and unknown jobs, and the
  text of the first 20 violations. The number must be 0.
* duplicates: handler calls beyond the first for each occurrence. Only lost leases may cause them.
* leases_in_flight_at_kills: the executions that were leased at the kills, which is the limit for `duplicates`.
"""

import argparse
import json
import random
import sys
import tempfile
import threading
import time
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench.support.machine import describe_run
from bench.support.measure import percentiles_ms
from raftsched.v1 import job_pb2
from tests.checker import Kind, Report, Run
from tests.cluster.harness import Cluster
from tests.cluster.ledger import Ledger
from tests.cluster.load import ALLOWANCE_MS
from tests.cluster.processes import now_ms
from tests.waiting import sleep_while, until

DISPATCH_P50_AIM_MS = 1_500.0
DISPATCH_P99_AIM_MS = 3_000.0

RECURRING = 5
# These jobs are created long before they are due, so their start delay measures dispatching and not creation.
DUE_EVERY_MS = 20
ACCEPTED_AHEAD_MS = 8_000
AHEAD_BATCH_MS = 1_000
# The interval between creates of jobs that are due immediately.
CREATE_EVERY_S = 0.05
# The range of the random delay between the cluster's recovery and the next kill.
MIN_KILL_DELAY_S = 0.3
MAX_KILL_DELAY_S = 2.5


class Load:
    """Creates jobs from background threads. `create_ms` collects the latency of single creates, including retries."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._stopped = threading.Event()
        self.create_ms: list[float] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        for number in range(RECURRING):
            self._ledger.recurring(
                f"second-{number}",
                1,
                catch_up=job_pb2.CATCH_UP_POLICY_ALL,
                overlap=job_pb2.OVERLAP_POLICY_ALLOW,
            )
        with ThreadPoolExecutor(2) as pool:
            threads: list[Future[None]] = [pool.submit(self._accept_ahead), pool.submit(self._create_due_now)]
            try:
                yield
            finally:
                self._stopped.set()
        for thread in threads:
            thread.result()

    def _accept_ahead(self) -> None:
        next_ms = now_ms() + 500
        while not self._stopped.is_set():
            due_ms = range(next_ms, next_ms + AHEAD_BATCH_MS, DUE_EVERY_MS)
            next_ms += AHEAD_BATCH_MS
            self._ledger.batch({f"ahead-{time_ms}": time_ms for time_ms in due_ms})
            self._stopped.wait(max(0.0, (next_ms - now_ms() - ACCEPTED_AHEAD_MS) / 1_000))

    def _create_due_now(self) -> None:
        while not self._stopped.wait(CREATE_EVERY_S):
            began = time.perf_counter()
            self._ledger.once(f"now-{len(self.create_ms)}", now_ms())
            self.create_ms.append((time.perf_counter() - began) * 1_000)


def leases_in_flight(cluster: Cluster) -> int:
    """Returns the number of leased executions: the highest count that any node reports."""
    counts = [sum(worker.leased for worker in status.workers) for status in cluster.statuses().values()]
    return max(counts, default=0)


def wait_caught_up(cluster: Cluster, number: int) -> None:
    """Waits until node `number` has applied every entry that any node had applied at the start of this call."""
    goal = max(status.applied_index for status in cluster.statuses().values())

    def reached() -> bool:
        status = cluster.status(number)
        return status is not None and status.applied_index >= goal

    until(reached, f"node {number} has caught up")


def kill_leader(cluster: Cluster, rng: random.Random) -> dict[str, int]:
    """Kills the leader after a random delay, restarts it, and waits until it has caught up. Returns the timings."""
    sleep_while("the delay before the next kill", rng.uniform(MIN_KILL_DELAY_S, MAX_KILL_DELAY_S))
    leader = cluster.leader()
    in_flight = leases_in_flight(cluster)
    killed_ms = now_ms()
    cluster.nodes[leader].kill()
    until(lambda: cluster.leader() != leader, "another node leads", every_s=0.01)
    led_ms = now_ms()
    cluster.nodes[leader].start()
    cluster.wait_serving()
    wait_caught_up(cluster, leader)
    return {
        "killed": leader,
        "killed_ms": killed_ms,
        "leases_in_flight": in_flight,
        "new_leader_after_ms": led_ms - killed_ms,
        "whole_after_ms": now_ms() - killed_ms,
    }


def first_dispatches_ms(runs: Sequence[Run], killed_ms: Sequence[int]) -> list[int]:
    """Returns, for each kill, the time until the first start of an execution that came due after the kill."""
    scheduled = sorted((run.scheduled_for_ms, run.started_ms) for run in runs if run.scheduled_for_ms is not None)
    result = []
    for moment_ms in killed_ms:
        after = scheduled[bisect_right(scheduled, (moment_ms, sys.maxsize)) :]
        # The scan can stop early: an execution that is due after the earliest start so far cannot have started sooner.
        first = sys.maxsize
        for due_ms, started_ms in after:
            if due_ms >= first:
                break
            first = min(first, started_ms)
        result.append(first - moment_ms)
    return result


def run(kills: int, workers: int, seed: int, directory: Path) -> dict[str, Any]:
    rng = random.Random(seed)
    cluster = Cluster(directory / "cluster", session_ttl_ms=10_000)
    try:
        cluster.start()
        for number in range(workers):
            cluster.start_worker(f"worker-{number + 1}")
        ledger = Ledger(cluster)
        load = Load(ledger)
        with load.running():
            done = [kill_leader(cluster, rng) for _ in range(kills)]
        failed_creates = dict(cluster.api.retried)
        until(ledger.one_offs_done, "every one-off job has finished", 60.0, every_s=1.0)
        ledger.cancel_recurring()
        cluster.wait_drained()
        report = ledger.report(ALLOWANCE_MS)
        cluster.wait_equal_digests()
        dispatches = first_dispatches_ms(cluster.runs(), [kill["killed_ms"] for kill in done])
    finally:
        cluster.close()
    return {
        "benchmark": "failover",
        **describe_run(),
        "kills": kills,
        "seed": seed,
        "workers": workers,
        "first_dispatch_after_kill_ms": percentiles_ms(dispatches),
        "new_leader_after_kill_ms": percentiles_ms(kill["new_leader_after_ms"] for kill in done),
        "whole_after_kill_ms": percentiles_ms(kill["whole_after_ms"] for kill in done),
        "create_ms": percentiles_ms(load.create_ms),
        "create_errors": failed_creates,
        **verdict(report, sum(kill["leases_in_flight"] for kill in done)),
    }


def verdict(report: Report, in_flight: int) -> dict[str, Any]:
    """Converts the report of the correctness checker into output fields."""
    kinds = Counter(finding.kind for finding in report.findings)
    lost = kinds.pop(Kind.UNMATCHED_TARGET, 0)
    return {
        "targets": report.targets,
        "runs": report.runs,
        "lost": lost,
        "unexpected": sum(kinds.values()),
        "findings": [str(finding) for finding in report.findings[:20]],
        "duplicates": report.extra_runs,
        "leases_in_flight_at_kills": in_flight,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kills", type=int, default=50)
    parser.add_argument("--workers", type=int, default=2, help="worker processes (2)")
    parser.add_argument("--seed", type=int, default=1, help="random seed for the kill times (1)")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="raftsched-failover-") as directory:
        result = run(arguments.kills, arguments.workers, arguments.seed, Path(directory))
    dispatch = result["first_dispatch_after_kill_ms"]
    result["aims_met"] = (
        dispatch["p50"] <= DISPATCH_P50_AIM_MS
        and dispatch["p99"] <= DISPATCH_P99_AIM_MS
        and not result["lost"]
        and not result["unexpected"]
        and result["duplicates"] <= result["leases_in_flight_at_kills"]
    )
    print(json.dumps(result, indent=2))
    return 0 if result["aims_met"] else 1


if __name__ == "__main__":
    sys.exit(main())
