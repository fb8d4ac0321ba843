"""Builds the Prometheus metrics of jobs, queues, workers and limits, for `scrape.py`.

Each metric family has a bounded number of series. If there are more queues, limits or jobs than that, the family shows
those that most need attention, such as the longest-waiting queues and the fullest limits.
"""

import heapq
from collections.abc import Iterator
from itertools import chain

from prometheus_client.core import Metric

from raftsched.api.metrics.families import counters, gauge, gauges, histograms, largest
from raftsched.model.meters import OTHER, Labels, Reader
from raftsched.state.memory.job_metrics import JobMetrics
from raftsched.state.queries import cluster, stored_counts
from raftsched.state.queries.backlogs import QueueFigures
from raftsched.state.queries.circuits import tripped_circuits
from raftsched.state.queries.ejections import by_proof, ejected_workers
from raftsched.state.scheduler.limits import Limits
from raftsched.state.scheduler.queues import QueueStats
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.records.stored_count_rows import DEAD_COUNT, PAUSED_COUNT
from raftsched.v1 import limit_pb2

MAX_QUEUES = 30
MAX_NAMESPACES = 12
MAX_LIMITS = 15
MAX_WORKERS = 10
MAX_JOBS = 35
# Only MAX_JOBS jobs get series of their own, the longest overdue first. A job is overdue once this long has passed
# since a scheduled time without a success, so that a job that is simply running does not displace another.
_OVERDUE_AFTER_MS = 60_000


def events(metrics: JobMetrics, now_ms: int, read: Reader) -> Iterator[Metric]:
    """Yields the counters and histograms of occurrences, attempts and leases."""
    by_outcome, occurrences = ["namespace", "outcome", "reason"], metrics.occurrences.read(now_ms)
    counted = read(metrics.occurrences, now_ms)
    yield counters(
        "occurrences_total",
        "Scheduled runs, by outcome: succeeded, dead_letter, cancelled, or skipped with a reason.",
        by_outcome,
        counted,
    )
    yield gauges(
        "last_occurrence_timestamp_seconds",
        "The time of the latest skip or dead letter. Aggregate it with max, not sum.",
        by_outcome,
        {key: one.last_ms / 1000 for key, one in occurrences.items() if key[1] in ("skipped", "dead_letter")},
    )
    by_handler = ["handler", "queue", "outcome"]
    for build, name, text, labels, meter in (
        (
            counters,
            "executions_finished_total",
            "Finished attempts, by outcome: succeeded, failed, timed_out or snoozed.",
            by_handler,
            metrics.finished,
        ),
        (histograms, "execution_duration_seconds", "The duration of attempts.", by_handler, metrics.durations),
        (
            histograms,
            "start_delay_seconds",
            "The time from a run's due time, including jitter, to its first lease.",
            ["queue"],
            metrics.start_delays,
        ),
        (
            counters,
            "leases_lost_total",
            "Executions whose worker died or was disconnected.",
            ["namespace"],
            metrics.leases_lost,
        ),
        (
            counters,
            "stale_results_total",
            "Results that were refused because their lease had already ended.",
            ["namespace"],
            metrics.stale_results,
        ),
    ):
        yield build(name, text, labels, read(meter, now_ms))


def queues(figures: QueueFigures, view: View) -> Iterator[Metric]:
    pauses = figures.live.pauses.copy()
    waiting = [name for name in figures.longest_waiting() if name not in pauses]
    served = heapq.nsmallest(MAX_QUEUES, list(figures.live.worker_groups.queues))
    names = dict.fromkeys(chain(waiting[:MAX_QUEUES], pauses, served, cluster.queue_names(view, MAX_QUEUES)))
    shown: dict[Labels, QueueStats] = {(name,): figures.stats(name) for name in list(names)[:MAX_QUEUES]}
    ready = {key: one.ready for key, one in shown.items()}
    oldest_s = {key: one.oldest_ready_age_ms / 1000 for key, one in shown.items()}
    if len(waiting) + len(pauses) > MAX_QUEUES:
        ready[OTHER,] = ready.get((OTHER,), 0) + max(0, figures.total_ready - sum(ready.values()))
    if len(waiting) > MAX_QUEUES:
        oldest_s.setdefault((OTHER,), figures.stats(waiting[MAX_QUEUES]).oldest_ready_age_ms / 1000)
    yield gauges(
        "queue_ready",
        "Executions and due jobs that wait for a worker. Excludes those that wait for their time or a backoff.",
        ["queue"],
        ready,
    )
    yield gauges("queue_oldest_ready_seconds", "The longest current wait for a worker.", ["queue"], oldest_s)
    workers = {key: one.workers for key, one in shown.items()}
    yield gauges("queue_workers", "Workers that serve the queue.", ["queue"], workers)
    yield gauges("queue_paused", "1 for a paused queue.", ["queue"], {key: 1 for key in shown if shown[key].pause})


def circuits(view: View, live: Limits) -> Iterator[Metric]:
    for name, is_open, text in (
        ("circuits_open", True, "Open circuit breakers. Each namespace, and each tenant of a handler, has its own."),
        ("circuits_paced", False, "Circuits whose handler is paced, because its attempts keep failing."),
    ):
        found = tripped_circuits(view, live, is_open=is_open)
        yield gauges(name, text, ["kind", "name"], {(one.scope, one.name): one.circuits for one in found})


def workers(view: View) -> Iterator[Metric]:
    yield gauges(
        "worker_ejected",
        "1 for an ejected worker that is proven broken: it keeps failing while other workers succeed.",
        ["worker"],
        {(one.name,): 1 for one in by_proof(ejected_workers(view))[0][:MAX_WORKERS]},
    )


def limits(live: Limits) -> Iterator[Metric]:
    fullest = heapq.nlargest(MAX_LIMITS, live.concurrencies(), key=lambda one: one[1] / one[2])
    in_use: dict[Labels, float] = {}
    allowed: dict[Labels, float] = {}
    for key, leased, concurrency in fullest:
        kind = limit_pb2.LimitScope.Name(key[keys.KIND]).removeprefix("LIMIT_SCOPE_").lower()
        labels = kind, key[keys.AFTER_KIND].decode()
        in_use[labels], allowed[labels] = leased, concurrency
    yield gauges(
        "limit_in_use",
        "Leased executions that count against a concurrency limit. `kind` is queue, tenant or handler. "
        "The default limit, `*`, shows its busiest tenant.",
        ["kind", "name"],
        in_use,
    )
    yield gauges("limit_max", "Executions that a concurrency limit allows.", ["kind", "name"], allowed)


def stored(view: View, now_ms: int) -> Iterator[Metric]:
    """Yields the gauges that are read from the store: backlog age, totals, dead letters and paused jobs."""
    counts, due_ms = cluster.counts(view), cluster.oldest_due_ms(view)
    behind_ms = 0 if due_ms is None else max(0, now_ms - due_ms)
    yield gauge(
        "fire_behind_seconds",
        "How long the oldest due job has waited to be turned into an execution.",
        behind_ms / 1000,
    )
    yield gauge("jobs", "Registered jobs.", counts.jobs)
    yield gauge("executions_running", "Executions that are leased to workers.", view.state().leased)
    yield gauge("state_bytes", "The size of the stored state.", view.used_bytes)
    dead = largest({"default": 0} | stored_counts.by_namespace(view, DEAD_COUNT), MAX_NAMESPACES, counts.dead_letters)
    yield gauges("dead_letters", "Dead letters that are neither replayed nor discarded.", ["namespace"], dead)
    paused = {"default": 0} | stored_counts.by_namespace(view, PAUSED_COUNT)
    yield gauges("paused_jobs", "Paused jobs.", ["namespace"], largest(paused, MAX_NAMESPACES, sum(paused.values())))


def watched(view: View, now_ms: int) -> Iterator[Metric]:
    """Yields the gauges of individual jobs, for up to MAX_JOBS jobs that have the label raftsched/metrics=true."""
    jobs = stored_counts.watched_jobs(view, overdue_before_ms=now_ms - _OVERDUE_AFTER_MS, limit=MAX_JOBS)
    for name, text, times_ms in (
        (
            "last_success",
            "The time of the job's last success since it got the label raftsched/metrics=true. Only for such jobs.",
            [job.last_success_ms for job in jobs],
        ),
        (
            "next_run",
            "The job's next scheduled time. Only for jobs with the label raftsched/metrics=true.",
            [job.next_run_ms for job in jobs],
        ),
        (
            "awaited_run",
            "The job's first scheduled time after its last success. If it is long past, the job is overdue."
            " Only for jobs with the label raftsched/metrics=true.",
            [job.awaited_ms for job in jobs],
        ),
    ):
        yield gauges(
            f"job_{name}_timestamp_seconds",
            text,
            ["namespace", "name", "job_id"],
            {(job.namespace, job.name, str(job.id)): ms / 1000 for job, ms in zip(jobs, times_ms, strict=True) if ms},
        )
