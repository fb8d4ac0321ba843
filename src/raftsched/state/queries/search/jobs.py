"""Scans the jobs that match a filter, in order of id or of next run time."""

from collections.abc import Collection, Iterator
from heapq import merge
from itertools import islice

from raftsched.state.queries.jobs import STATES_OF_STORED
from raftsched.state.queries.search.matchers import DECODE_COST, LOOKUP_COST
from raftsched.state.queries.search.progress import PROGRESS_COST, Progress
from raftsched.state.queries.search.sieve import ALL_STATES, JobSieve
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Records
from raftsched.store.due import ranges, reading
from raftsched.store.environment import View
from raftsched.store.executions import families
from raftsched.store.jobs import job_heads
from raftsched.v1 import job_pb2

# The due time that a scan position has for jobs without a next run, so that they sort last.
NEVER_MS = keys.MAX_ID
# In the due index, a shard's retries follow its jobs of the same due time. A scan position passes all these retries at
# once, with this placeholder as their job id.
_RETRIES = keys.MAX_ID
# A scan may end at any match, so it reads few jobs at first. Its stretches then grow by this factor, while each costs
# less than _STRETCH_COST.
_FIRST_JOBS, _GROWTH, _MOST_JOBS = 128, 8, 16_384
_STRETCH_COST = 1_500
# The same for the due index, whose jobs lie far apart.
_FIRST_DUE_JOBS, _MOST_DUE_JOBS = 8, 128


def by_id(
    view: View,
    wanted: job_pb2.JobFilter,
    after_id: int,
    *,
    newest_first: bool = False,
    states: Collection[int] = ALL_STATES,
) -> Iterator[Progress[int]]:
    """Scans jobs by id, starting past `after_id`. For all jobs pass 0, or MAX_ID with `newest_first`.

    A caller that wants only some `states` can say so, but must still check them.
    """
    return _by_id(view, JobSieve(view, wanted, states=states), wanted.parent_job_id, after_id, newest_first)


def _by_id(view: View, sieve: JobSieve, parent: int, after_id: int, newest_first: bool) -> Iterator[Progress[int]]:
    if parent:
        yield from _children(view, sieve, parent, after_id, newest_first)
        return
    count = _FIRST_JOBS
    while stretch := job_heads.stretch_beyond(view, after_id, count, backwards=newest_first):
        sieve.cost += stretch.cost
        after_id, cost = stretch.ids.item(-1), 1
        for progress in _matches(sieve, stretch.ids, stretch.heads, newest_first):
            cost += progress.cost
            yield progress
        count = max(_FIRST_JOBS, min(_GROWTH * count, _STRETCH_COST * count // cost, _MOST_JOBS))


def _children(view: View, sieve: JobSieve, parent: int, after_id: int, newest_first: bool) -> Iterator[Progress[int]]:
    """Reads only the id ranges of the parent's children, which all lie above the parent's id."""
    for found in families.ranges_beyond(view, max(after_id, parent), backwards=newest_first):
        if found.jobs[-1] < parent:
            return
        if newest_first:
            ids = range(found.first, min(after_id, found.jobs.stop))[::-1]
        else:
            ids = range(max(after_id + 1, found.first), found.jobs.stop)
        sieve.cost += DECODE_COST
        for start in range(0, len(ids), _FIRST_JOBS) if families.get(view, found.family).job == parent else ():
            some = arrays.ints(ids[start : start + _FIRST_JOBS])
            sieve.cost += len(some)
            yield from _matches(sieve, some, job_heads.read(view, some), newest_first)
        if ids and sieve.cost >= PROGRESS_COST:
            yield Progress(ids[-1], sieve.take_cost())


def _matches(sieve: JobSieve, ids: Ints, heads: Records, newest_first: bool) -> Iterator[Progress[int]]:
    for position, job_row in sieve.find(ids, heads):
        job = ids.item(position)
        if job_row is None:
            yield Progress(job, sieve.take_cost())
        else:
            yield Progress(job + 1 if newest_first else job - 1, sieve.take_cost(), (job, job_row))


def by_next_run(view: View, wanted: job_pb2.JobFilter, after: tuple[int, int]) -> Iterator[Progress[tuple[int, int]]]:
    """Scans jobs by next run, starting after the (due time, id) in `after`. Jobs without a next run come last."""
    after_ms, after_id = after
    if after_ms != NEVER_MS and wanted.state in (job_pb2.JOB_STATE_UNSPECIFIED, job_pb2.JOB_STATE_SCHEDULED):
        yield from _waiting(view, JobSieve(view, wanted), after)
    sieve = JobSieve(view, wanted, stored_states=STATES_OF_STORED.keys() - {rows.JOB_WAITING})
    start = after_id if after_ms == NEVER_MS else 0
    for position, cost, found in _by_id(view, sieve, wanted.parent_job_id, start, newest_first=False):
        yield Progress((NEVER_MS, position), cost, found)


def due_bounds_ms(view: View) -> tuple[int, int]:
    """Returns the earliest and the latest time in the due index; zeros if it is empty."""
    return reading.first_ms(view, range(keys.SHARDS)) or 0, reading.last_ms(view) or 0


def _waiting(view: View, sieve: JobSieve, after: tuple[int, int]) -> Iterator[Progress[tuple[int, int]]]:
    due = merge(*(_due_in(view, shard, after) for shard in range(keys.SHARDS)))
    count = _FIRST_DUE_JOBS
    while some := list(islice(due, count)):
        count = min(2 * count, _MOST_DUE_JOBS)
        sieve.cost += LOOKUP_COST * len(some)
        jobs = [one for one in some if one[1] != _RETRIES]
        ids = arrays.ints([job for _, job in jobs])
        for position, job_row in sieve.find(ids, job_heads.read(view, ids)) if jobs else ():
            due_ms, job = jobs[position]
            found = None if job_row is None else (job, job_row)
            yield Progress((due_ms, job - 1 if found else job), sieve.take_cost(), found)
        if sieve.cost >= PROGRESS_COST:
            yield Progress(some[-1], sieve.take_cost())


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
