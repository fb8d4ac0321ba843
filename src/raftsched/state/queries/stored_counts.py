"""Reads the stored counts that a metrics scrape reports, so that a scrape need not scan the jobs.

They comprise the numbers of paused jobs and dead letters by namespace, and the time of the last success of each watched
job: a job with the label `raftsched/metrics=true`.
"""

import heapq
from collections.abc import Iterator
from itertools import islice, takewhile
from typing import NamedTuple

from raftsched.state.memory.profiles import read_profile
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.records.stored_count_rows import WATCHED

# The most rows of one kind that a scrape reads.
MAX_ROWS = 100_000


class WatchedJob(NamedTuple):
    """The metrics of one job. `awaited_ms` is its first scheduled time since its last success. A missing time is 0."""

    id: int
    namespace: str
    name: str
    last_success_ms: int
    next_run_ms: int
    awaited_ms: int


def by_namespace(view: View, kind: bytes) -> dict[str, int]:
    """Returns the count for each namespace. `kind` is PAUSED_COUNT or DEAD_COUNT."""
    return {name.decode(): keys.unpack_id(count) for name, count in _rows(view, kind)}


def watched_jobs(view: View, *, overdue_before_ms: int, limit: int) -> list[WatchedJob]:
    """Returns up to `limit` watched jobs, the longest overdue first.

    A job is overdue if it has had a scheduled time since its last success, and the first such time is before
    `overdue_before_ms`. The other jobs follow in order of id, so that successive scrapes report the same jobs.
    """

    def urgency(item: tuple[bytes, bytes]) -> int:
        _, awaited_ms = keys.unpack_pair(item[1])
        return min(awaited_ms or overdue_before_ms, overdue_before_ms)

    return [
        _job(view, packed_job, times) for packed_job, times in heapq.nsmallest(limit, _rows(view, WATCHED), urgency)
    ]


def _job(view: View, packed_job: bytes, times: bytes) -> WatchedJob:
    ((_, job_row),) = job_table.get_many(view, [packed_job])
    job = rows.JobRow.unpack(job_row)
    success_ms, awaited_ms = keys.unpack_pair(times)
    next_ms = job.scheduled_for_ms if job.state == rows.JOB_WAITING else 0
    # `awaited_ms` is the stored scheduled time of the run whose success the job awaits. If the clock has been set back
    # since it was stored, the job's next run may be earlier, and that run is then awaited instead.
    awaited_ms = min(filter(None, (awaited_ms, next_ms)), default=0)
    namespace = read_profile(view, job_row[rows.JOB_PROFILE]).source.namespace
    return WatchedJob(keys.unpack_id(packed_job), namespace, job.name, success_ms, next_ms, awaited_ms)


def _rows(view: View, kind: bytes) -> Iterator[tuple[bytes, bytes]]:
    cursor = view.cursor(view.tables.stored_counts)
    if cursor.set_range(kind):
        for key, value in takewhile(lambda item: item[0].startswith(kind), islice(cursor.iternext(), MAX_ROWS)):
            yield key[keys.AFTER_KIND], value
