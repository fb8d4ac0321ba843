"""The standard workload of the fault tests: a mix of one-offs, and jobs that recur every second or two."""

from raftsched.v1 import job_pb2
from tests.checker import Report
from tests.cluster.harness import Cluster
from tests.cluster.ledger import Ledger
from tests.cluster.processes import now_ms
from tests.waiting import until

# The longest delay from due time to start under faults. It covers an election, a session's expiry, a backoff and a busy
# machine.
ALLOWANCE_MS = 20_000


def start_load(cluster: Cluster, *, seconds: int) -> Ledger:
    """Creates one-offs that come due over the next `seconds`, and recurring jobs that run until `finish`."""
    ledger = Ledger(cluster)
    # These policies allow no skips, so every tick must run despite the faults.
    ledger.recurring("every-tick", 2, catch_up=job_pb2.CATCH_UP_POLICY_ALL, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    # These jobs may skip ticks, but the cluster must record each skip with one of these reasons.
    ledger.recurring("latest-tick", 1, expected_skips=("CATCH_UP", "OVERLAP"))
    ledger.recurring("slow", 2, sleep_ms=2_500, expected_skips=("CATCH_UP", "OVERLAP"))
    first_ms = now_ms() + 1_000
    spread = [first_ms + index * seconds * 1_000 // 200 for index in range(200)]
    ledger.batch({f"quick-{index}": time_ms for index, time_ms in enumerate(spread)})
    ledger.batch({f"long-{index}": time_ms for index, time_ms in enumerate(spread[::20])}, sleep_ms=1_200)
    ledger.batch({f"failing-{index}": time_ms for index, time_ms in enumerate(spread[::20])}, failures=2)
    ledger.batch({f"burst-{index}": spread[60] for index in range(1_000)})
    return ledger


def start_workers_and_load(cluster: Cluster, *, seconds: int) -> Ledger:
    """Starts two workers and the workload, and returns once the first occurrences have run."""
    for name in ("worker-1", "worker-2"):
        cluster.start_worker(name)
    ledger = start_load(cluster, seconds=seconds)
    wait_progress(ledger, 30)
    return ledger


def wait_progress(ledger: Ledger, more: int, deadline_s: float = 40.0) -> None:
    """Waits until `more` further occurrences have run successfully."""
    goal = ledger.completed() + more
    until(lambda: ledger.completed() >= goal, f"{more} more occurrences have run", deadline_s, every_s=0.2)


def finish(ledger: Ledger, allowance_ms: int = ALLOWANCE_MS) -> Report:
    """Waits for all one-offs, cancels the recurring jobs, and checks all runs and the nodes' digests."""
    until(ledger.one_offs_done, "every one-off has run to its end", 60.0, every_s=0.3)
    ledger.cancel_recurring()
    ledger.cluster.wait_drained()
    report = ledger.check(allowance_ms)
    print(report.summary())
    assert report.matched_by_run > 0
    ledger.cluster.wait_equal_digests()
    return report
