"""The seven situations. Each runs on an empty system, and returns its cells of the table, by the title of their row.

`scale` shrinks the backlogs and the measured periods.
"""

import math
import statistics
import time
from collections import Counter

from bench.mixed_fleets.handler import ATTEMPTS, DEAD_TAG, OWN_DEFAULTS
from bench.mixed_fleets.systems import Job, System

Cells = dict[str, str]


def broken_worker(system: System, scale: float) -> Cells:
    jobs = math.ceil(3_000 * scale)
    system.start_workers(5, 16, broken=1)
    system.send([Job("mail", 500)] * jobs)
    system.wait(lambda: len(system.events("succeeded")) + _count_dead(system) >= jobs, "all jobs have ended")
    return {f"One worker of five is broken: dead letters among {jobs:,} jobs": f"{_count_dead(system):,}"}


def outage(system: System, scale: float) -> Cells:
    jobs, outage_s = math.ceil(5_000 * scale), math.ceil(10 * scale)
    system.start_workers(2, 8)
    system.send([Job("call", 1_000)] * jobs)
    system.wait(lambda: system.events("succeeded"), "a job has succeeded")
    system.outage.touch()
    _wait_until(system, time.time() + outage_s)
    system.outage.unlink()
    # Handlers that have just seen the outage still have to note their failures.
    _wait_until(system, time.time() + 0.5)
    title = f"A service is down for {outage_s} s"
    return {
        f"{title}: calls that it gets, usually {16 * outage_s}": f"{len(system.events('failed')):,}",
        f"{title}: dead letters among {jobs:,} jobs": f"{_count_dead(system):,}",
    }


def quiet_outage(system: System, scale: float) -> Cells:
    jobs = math.ceil(60 * scale)
    system.start_workers(1, 4)
    system.outage.touch()
    began_s = time.time()
    for number in range(jobs):
        system.send([Job(f"call-{number}", 100, OWN_DEFAULTS)])
        _wait_until(system, began_s + number + 1)
    system.outage.unlink()
    ended_s, attempts = time.time(), system.default_attempts
    system.wait(
        lambda: len(system.events("succeeded")) + _count_dead(system, attempts) >= jobs, "all jobs have ended", 900
    )
    delays_s = [one.time_s - ended_s for one in system.events("succeeded")]
    title = f"A service is down for {jobs} s, at a job a second and with each system's default retries"
    return {
        f"{title}: dead letters": f"{_count_dead(system, attempts)}",
        f"{title}: from its return until half of the jobs are done, and all": (
            f"{statistics.median(delays_s):.0f} s, {max(delays_s):.0f} s" if delays_s else "none is done"
        ),
    }


def urgent(system: System, scale: float) -> Cells:
    jobs, limit_s = math.ceil(1_000 * scale), math.ceil(20 * scale)
    system.start_workers(2, 8)
    # The first jobs end at different times, as in a pool that has run for a while.
    times_ms = [*range(2_000, 10_000, 500), *[10_000] * math.ceil(500 * scale)]
    system.send([Job("export", round(run_ms * scale)) for run_ms in times_ms])
    system.wait(lambda: len(system.events("started")) >= 16, "all slots are busy")
    began_s = time.time()
    system.send([Job("login", 5, "other", is_urgent=True)] * jobs)
    system.wait(
        lambda: len(system.events("succeeded", "login")) >= jobs or time.time() > began_s + limit_s,
        "the urgent jobs have ended, or their time is up",
    )
    ends_s = [one.time_s - began_s for one in system.events("succeeded", "login") if one.time_s <= began_s + limit_s]
    cell = f"all in {max(ends_s):.1f} s" if len(ends_s) >= jobs else f"{len(ends_s):,} in {limit_s} s"
    return {f"{jobs:,} urgent jobs of 5 ms meet a backlog of long jobs: done": cell}


def schedule(system: System, scale: float) -> Cells:
    jobs, ticks = math.ceil(5_000 * scale), math.ceil(15 * scale)
    system.tick_each_second()
    system.start_workers(2, 8)
    system.wait(lambda: system.events("succeeded", "tick"), "a tick has run")
    system.send([Job("order", 200, key=f"order-{number}") for number in range(jobs)])
    began_s = time.time()
    _wait_until(system, began_s + ticks)
    ran = sum(0 <= one.time_s - began_s < ticks for one in system.events("started", "tick"))
    return {f"A schedule ticks each second behind a batch of {jobs:,} jobs: runs in {ticks} s": str(ran)}


def burst(system: System, scale: float) -> Cells:
    workers = max(2, math.ceil(6 * scale))
    system.start_workers(workers, 100)
    # A worker asks for work a moment after it has connected.
    _wait_until(system, time.time() + scale)
    system.send([Job("report", 600_000)] * (10 * workers))
    system.wait(lambda: len(system.events("started")) >= 10 * workers, "all jobs have started")
    counts = Counter(one.worker for one in system.events("started"))
    cell = ", ".join(map(str, sorted((counts[name] for name in system.workers), reverse=True)))
    return {f"{10 * workers} long jobs meet {workers} idle workers: jobs on each": cell}


def webhooks(system: System, scale: float) -> Cells:
    jobs, limit_s = math.ceil(240 * scale), math.ceil(20 * scale)
    system.start_workers(2, 8)
    began_s, sent_s = time.time(), {}
    for number in range(jobs):
        time.sleep(max(0, began_s + number / 6 - time.time()))
        if (tag := DEAD_TAG if number % 3 == 2 else f"hook-{number}") != DEAD_TAG:
            sent_s[tag] = time.time()
        system.send([Job(tag, 300)])

    def waits_s() -> list[float]:
        starts_s = {one.tag: one.time_s for one in reversed(system.events("started"))}
        return [starts_s[tag] - time_s for tag, time_s in sent_s.items() if tag in starts_s]

    end_s = time.time() + limit_s
    system.wait(lambda: len(waits_s()) == len(sent_s) or time.time() > end_s, "all have started, or their time is up")
    found = waits_s()
    cell = f"{max(found):.2f} s" if len(found) == len(sent_s) else f"{len(sent_s) - len(found)} have not started"
    return {"A third of 6 webhooks a second go to dead endpoints: longest wait of the others": cell}


def _count_dead(system: System, attempts: int = ATTEMPTS) -> int:
    return sum(one.attempt == attempts for one in system.events("failed"))


def _wait_until(system: System, time_s: float) -> None:
    system.wait(lambda: time.time() >= time_s, "the period is over")


SITUATIONS = {
    "broken-worker": broken_worker,
    "outage": outage,
    "quiet-outage": quiet_outage,
    "urgent": urgent,
    "schedule": schedule,
    "burst": burst,
    "webhooks": webhooks,
}
