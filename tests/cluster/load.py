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
# One-offs come due in groups, because the nodes' CPU time grows with the log entries, and hardly with the jobs in each.
DUE_EVERY_MS = 400


def start_load(cluster: Cluster, *, seconds: int) -> Ledger:
    """Creates one-offs that come due over the next `seconds`, and recurring jobs that run until `finish`."""
    ledger = Ledger(cluster)
    # These policies allow no skips, so every tick must run despite the faults.
    ledger.recurring("every-tick", 2, catch_up=job_pb2.CATCH_UP_POLICY_ALL, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    # These jobs may skip ticks, but the cluster must record each skip with one of these reasons.
    ledger.recurring("latest-tick", 1, expected_skips=("CATCH_UP", "OVERLAP"))
    ledger.recurring("slow", 2, sleep_ms=2_500, expected_skips=("CATCH_UP", "OVERLAP"))
    add_one_offs(ledger, seconds=seconds)
    return ledger


def add_one_offs(ledger: Ledger, *, seconds: int) -> None:
    """Creates quick, long and failing one-offs that come due over the next `seconds`, with one burst among them."""
    first_ms, wave = now_ms() + 500, len(ledger.entries)
    spread = [first_ms + index * seconds * 1_000 // 200 // DUE_EVERY_MS * DUE_EVERY_MS for index in range(200)]

    def add(kind: str, times_ms: list[int], **behaviour: int) -> None:
        ledger.batch({f"{kind}-{wave}-{index}": time_ms for index, time_ms in enumerate(times_ms)}, **behaviour)

    add("quick", spread)
    add("long", spread[:160:16], sleep_ms=1_200)
    add("failing", spread[:160:16], failures=2)
    add("burst", [spread[60]] * 1_000)


def start_workers_and_load(cluster: Cluster, *, seconds: int) -> Ledger:
    """Starts two workers and the workload, and returns once the first occurrences have run."""
    for name in ("worker-1", "worker-2"):
        cluster.start_worker(name)
    ledger = start_load(cluster, seconds=seconds)
    wait_completed(ledger, 30)
    return ledger


def wait_completed(ledger: Ledger, total: int) -> None:
    until(lambda: ledger.completed() >= total, f"{total} occurrences have run", 40.0, every_s=0.2)


def wait_progress(ledger: Ledger, more: int) -> None:
    """Waits until `more` further occurrences have run successfully."""
    wait_completed(ledger, ledger.completed() + more)


def run_new_jobs(ledger: Ledger) -> None:
    """Creates a few one-offs, and waits until all of them have run."""
    keys = {f"new-{len(ledger.entries) + index}" for index in range(30)}
    ledger.batch(dict.fromkeys(keys, now_ms() + 200))
    until(lambda: keys <= {run.key for run in ledger.cluster.runs() if run.completed}, "new jobs run", every_s=0.2)


def wait_one_offs(ledger: Ledger) -> None:
    until(ledger.one_offs_done, "every one-off has run to its end", every_s=0.2)


def finish(ledger: Ledger, allowance_ms: int = ALLOWANCE_MS) -> Report:
    """Waits for all one-offs, cancels the recurring jobs, and checks all runs and the nodes' digests."""
    wait_one_offs(ledger)
    ledger.cancel_recurring()
    ledger.cluster.wait_drained()
    report = ledger.check(allowance_ms)
    print(report.summary())
    assert report.matched_by_run > 0
    ledger.cluster.wait_equal_digests()
    return report
