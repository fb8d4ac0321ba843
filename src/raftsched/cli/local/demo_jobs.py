"""Defines and registers the jobs of `raftsched demo`: one-off, cron, flaky and always failing."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from raftsched.client import JobSpec, RetryPolicy, SyncClient

NAMESPACE = "demo"
# Each demo job has this label, whose value is the kind of job.
KIND = "demo.kind"

ONCE_HANDLER = "demo.once"
TICK_HANDLER = "demo.tick"
FLAKY_HANDLER = "demo.flaky"
DOOMED_HANDLER = "demo.doomed"

ONCE_JOBS = 400
FLAKY_JOBS = 10
DOOMED_JOBS = 5
# The flaky handler fails this often before it succeeds.
FLAKY_FAILURES = 2
DOOMED_ATTEMPTS = 2
# The seconds between ticks. Each period divides 60, so its ticks fall on multiples of the period since the epoch.
CRON_PERIODS_S = (2, 3, 5)

_QUICK = timedelta(milliseconds=300)


@dataclass(frozen=True)
class Registered:
    """The ids of the demo's jobs, by kind. `ticking` maps the id of each cron job to its period in seconds."""

    once: Sequence[int]
    flaky: Sequence[int]
    doomed: Sequence[int]
    ticking: dict[int, int]


def once_jobs(first_run: datetime, period: timedelta) -> list[JobSpec]:
    """Returns the specs of the one-off jobs, spread evenly over `period`."""
    return [
        JobSpec(
            ONCE_HANDLER,
            run_at=first_run + period * number / ONCE_JOBS,
            payload={"number": number},
            labels={KIND: "once"},
        )
        for number in range(ONCE_JOBS)
    ]


def register(client: SyncClient, first_run: datetime, period: timedelta) -> Registered:
    """Registers all demo jobs: the one-offs in two atomic batches, and the cron jobs one by one."""
    once = client.create_many(once_jobs(first_run, period), request_id="demo-once")
    flaky = [
        JobSpec(
            FLAKY_HANDLER,
            run_at=first_run + period * number / FLAKY_JOBS,
            labels={KIND: "flaky"},
            retry=RetryPolicy(max_attempts=FLAKY_FAILURES + 1, initial_backoff=_QUICK),
        )
        for number in range(FLAKY_JOBS)
    ]
    doomed = [
        JobSpec(
            DOOMED_HANDLER,
            run_at=first_run + period * number / DOOMED_JOBS,
            labels={KIND: "doomed"},
            retry=RetryPolicy(max_attempts=DOOMED_ATTEMPTS, initial_backoff=_QUICK),
        )
        for number in range(DOOMED_JOBS)
    ]
    failing = client.create_many([*flaky, *doomed], request_id="demo-failing")
    ticking = {}
    for period_s in CRON_PERIODS_S:
        job = client.create(
            TICK_HANDLER, cron=f"*/{period_s} * * * * *", name=f"every-{period_s}-seconds", labels={KIND: "ticking"}
        )
        ticking[job.id] = period_s
    return Registered(once, failing[:FLAKY_JOBS], failing[FLAKY_JOBS:], ticking)
