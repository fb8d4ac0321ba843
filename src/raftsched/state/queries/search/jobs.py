"""Scans the jobs that match a filter, in order of id or of next run time."""

from collections.abc import Iterator
from heapq import merge
from itertools import islice

from raftsched.state.queries.search.matchers import DECODE_COST, LOOKUP_COST, JobMatcher
from raftsched.state.queries.search.progress import PROGRESS_COST, Progress
from raftsched.store import keys, rows
from raftsched.store.due import ranges, reading
from raftsched.store.environment import View
from raftsched.store.executions import families
from raftsched.store.jobs import job_table
from raftsched.v1 import job_pb2

# The due time that a scan position has for jobs without a next run, so that they sort last.
NEVER_MS = keys.MAX_ID
# In the due index, a shard's retries follow its jobs of the same due time. A scan position passes all these retries at
# once, with this placeholder as their job id.
_RETRIES = keys.MAX_ID


def by_id(
    view: View, wanted: job_pb2.JobFilter, after_id: int, *, newest_first: bool = False
) -> Iterator[Progress[int]]:
    """Scans jobs by id, starting past `after_id`. For all jobs pass 0, or MAX_ID with `newest_first`."""
    matcher = JobMatcher(view, wanted)
    if wanted.parent_job_id:
        return _children(view, matcher, wanted.parent_job_id, after_id, newest_first)
    return _matches(matcher, job_table.scan_beyond(view, keys.pack_id(after_id), backwards=newest_first), newest_first)


def _children(
    view: View, matcher: JobMatcher, parent: int, after_id: int, newest_first: bool
) -> Iterator[Progress[int]]:
    """Reads only the id ranges of the parent's children, which all lie above the parent's id."""
    for found in families.ranges_beyond(view, max(after_id, parent), backwards=newest_first):
        if found.jobs[-1] < parent:
            return
        if newest_first:
            ids = range(found.first, min(after_id, found.jobs.stop))[::-1]
        else:
            ids = range(max(after_id + 1, found.first), found.jobs.stop)
        matcher.cost += DECODE_COST
        if families.get(view, found.family).job == parent:
            stored = ((key, job_row) for key in map(keys.pack_id, ids) if (job_row := job_table.get(view, key)))
            yield from _matches(matcher, stored, newest_first)
            matcher.cost += len(ids)
        if ids and matcher.cost >= PROGRESS_COST:
            yield Progress(ids[-1], matcher.take_cost())


def _matches(matcher: JobMatcher, stored: Iterator[tuple[bytes, bytes]], newest_first: bool) -> Iterator[Progress[int]]:
    while some := list(islice(stored, PROGRESS_COST)):
        candidates = matcher.candidates(some)
        for packed_job, job_row in candidates:
            if matcher.matches(packed_job, job_row):
                job = keys.unpack_id(packed_job)
                yield Progress(job + 1 if newest_first else job - 1, matcher.take_cost(), (job, job_row))
            elif matcher.cost >= PROGRESS_COST:
                yield Progress(keys.unpack_id(packed_job), matcher.take_cost())
        matcher.cost += len(some) - len(candidates)
        if matcher.cost >= PROGRESS_COST:
            yield Progress(keys.unpack_id(some[-1][0]), matcher.take_cost())


def by_next_run(view: View, wanted: job_pb2.JobFilter, after: tuple[int, int]) -> Iterator[Progress[tuple[int, int]]]:
    """Scans jobs by next run, starting after the (due time, id) in `after`. Jobs without a next run come last."""
    after_ms, after_id = after
    if after_ms != NEVER_MS and wanted.state in (job_pb2.JOB_STATE_UNSPECIFIED, job_pb2.JOB_STATE_SCHEDULED):
        yield from _waiting(view, JobMatcher(view, wanted), after)
    for position, cost, found in by_id(view, wanted, after_id if after_ms == NEVER_MS else 0):
        job, job_row = found or (position, None)
        if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_WAITING:
            yield Progress((NEVER_MS, job), cost)
        else:
            yield Progress((NEVER_MS, position), cost, found)


def due_bounds_ms(view: View) -> tuple[int, int]:
    """Returns the earliest and the latest time in the due index; zeros if it is empty."""
    return reading.first_ms(view, range(keys.SHARDS)) or 0, reading.last_ms(view) or 0


def _waiting(view: View, matcher: JobMatcher, after: tuple[int, int]) -> Iterator[Progress[tuple[int, int]]]:
    for due_ms, job in merge(*(_due_in(view, shard, after) for shard in range(keys.SHARDS))):
        matcher.cost += LOOKUP_COST
        packed_job = keys.pack_id(job)
        job_row = job_table.get(view, packed_job)
        if job_row is not None and matcher.matches(packed_job, job_row):
            yield Progress((due_ms, job - 1), matcher.take_cost(), (job, job_row))
        elif matcher.cost >= PROGRESS_COST:
            yield Progress((due_ms, job), matcher.take_cost())


def _due_in(view: View, shard: int, after: tuple[int, int]) -> Iterator[tuple[int, int]]:
    """Yields the (due time, id) of each of a shard's jobs that comes after `after`, in order."""
    later = reading.each_range(view, shard, ranges.position_at(*after))
    while due_range := next(later, None):
        jobs = due_range.jobs
        if due_range.entry_type == rows.DUE_RETRY:
            jobs, later = (
                range(_RETRIES, _RETRIES + 1),
                reading.each_range(view, shard, ranges.position_at(due_range.due_ms + 1)),
            )
        for job in jobs:
            if (due_range.due_ms, job) > after:
                yield due_range.due_ms, job
