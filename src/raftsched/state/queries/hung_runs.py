"""Finds the *hung* runs: attempts that last unusually long, while their job misses tick after tick because of them.

An attempt is *silent* since its start, or since its latest report of progress. It hangs if it has been silent for
LEAST_SILENCE_MS, for FEWEST_TICKS ticks that the overlap policy has skipped or keeps waiting, and for twice as long as
the longest of its job's latest successes took. So a job that is merely slow is not reported once it has finished a run.

Only attempts that a worker holds are examined, so a flow may wait for any time. A child that hangs counts for the
job at the root of its tree.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from itertools import chain, islice
from typing import NamedTuple

import numpy as np

from raftsched.model.limits import MINUTE_MS
from raftsched.model.plans import Plan
from raftsched.model.transitions import ExecutionState
from raftsched.state.memory import job_history, standings
from raftsched.state.queries.handler_history import longest_attempt_ms
from raftsched.state.queries.jobs import JobRecord, get_job, get_profile
from raftsched.state.queries.occurrences import queued_ms, skips_before
from raftsched.store import arrays, keys, rows
from raftsched.store.cursors import ids_with_rows
from raftsched.store.environment import View
from raftsched.store.executions import families, index
from raftsched.store.executions.note_rows import ProgressRow
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import declared_keys, job_table, predecessors
from raftsched.v1.execution_pb2 import SKIP_REASON_OVERLAP
from raftsched.v1.job_pb2 import OVERLAP_POLICY_ALLOW

LEAST_SILENCE_MS = MINUTE_MS
FEWEST_TICKS = 3
# The most attempts that are examined one by one, the longest first; and the most hung runs that are returned.
_MAX_EXAMINED = 2_000
_MAX_FOUND = 50
# The most executions, and the most skipped ranges, that are read of one job.
_MAX_LINKS = 200
# The cost of examining one attempt, in roughly microseconds.
_ATTEMPT_WORK = 50


class HungRun(NamedTuple):
    """Of the ticks of `job` since `since_ms`, at least `skips` were skipped, and at least `waiting` wait.

    The execution may be a child's or a predecessor's.
    """

    job: int
    execution: int
    since_ms: int
    skips: int
    waiting: int


def hung_runs(view: View, now_ms: int, plan_of: Callable[[JobRecord], Plan]) -> tuple[list[HungRun], int]:
    """Returns the longest hung run of each job, and the work in roughly microseconds."""
    found: dict[int, HungRun] = {}
    examined, leased = _long_attempts(view, now_ms)
    for execution, job, started_ms in examined:
        if len(found) == _MAX_FOUND:
            break
        progress = view.get(view.tables.progress, keys.pack_id(execution))
        since_ms = max(started_ms, ProgressRow.unpack(progress).time_ms if progress else 0)
        if now_ms - since_ms < LEAST_SILENCE_MS:
            continue
        root = keys.pack_id(_root_of(view, job))
        for packed_job in (root, *predecessors.successors_of(view, root)):
            if (skipping := keys.unpack_id(packed_job)) not in found:
                skips = _skips_since(view, packed_job, since_ms)
                waiting = _waiting_since(view, skipping, since_ms, now_ms, plan_of)
                is_unusual = (now_ms - since_ms > 2 * one for one in _usual_ms(view, root))
                if skips + waiting >= FEWEST_TICKS and all(is_unusual):
                    found[skipping] = HungRun(skipping, execution, since_ms, skips, waiting)
    return [*found.values()], leased + _ATTEMPT_WORK * len(examined)


def _long_attempts(view: View, now_ms: int) -> tuple[list[tuple[int, int, int]], int]:
    """Returns the id, the job and the start of each attempt that may hang, and the number of all leased executions."""
    ids = np.concatenate([index.ids_in(view, state)[0] for state in (ExecutionState.LEASED, ExecutionState.RUNNING)])
    if not len(ids):
        return [], 0
    batch = ExecutionReader(view).records(arrays.ascending(ids))
    started_ms = np.maximum(batch["leased_ms"], batch["started_ms"])
    is_long = started_ms <= now_ms - LEAST_SILENCE_MS
    jobs = arrays.distinct(batch["job"][is_long]).tolist()
    # Any number of long one-offs must not hide a hung run, so only these jobs are examined.
    related = {*ids_with_rows(view.cursor(view.tables.skipped), b"", jobs)}
    related.update(ids_with_rows(view.cursor(view.tables.declared), declared_keys.SUCCESSORS, jobs))
    with_extras = ids_with_rows(view.cursor(view.tables.extras), b"", jobs)
    related.update(job for job in with_extras if _is_paced(view, job) or _has_queue(view, job))
    children = set[int]()
    for siblings, count in families.ranges_among(view, jobs):
        first = bisect_left(jobs, siblings.first)
        children.update(jobs[first : first + count])
    each = zip(batch.ids[is_long].tolist(), batch["job"][is_long].tolist(), started_ms[is_long].tolist(), strict=True)
    longest_first = sorted(each, key=lambda one: one[2])
    wanted = chain.from_iterable((one for one in longest_first if one[1] in some) for some in (related, children))
    return [*islice(wanted, _MAX_EXAMINED)], len(ids)


def _root_of(view: View, job: int) -> int:
    while (siblings := families.range_of(view, job)) and (family := families.find(view, siblings.family)):
        job = family.job
    return job


def _skips_since(view: View, packed_job: bytes, since_ms: int) -> int:
    """Counts the ticks after `since_ms` that the overlap policy has skipped. A range is taken to be evenly spaced."""
    skips = 0
    for first_ms, value in islice(skips_before(view, packed_job, keys.MAX_ID), _MAX_LINKS):
        skipped = rows.SkippedRow.unpack(value)
        if (last_ms := skipped.last_scheduled_for_ms) <= since_ms:
            break
        if skipped.reason == SKIP_REASON_OVERLAP:
            earlier = (
                0 if first_ms > since_ms else 1 + (skipped.count - 1) * (since_ms - first_ms) // (last_ms - first_ms)
            )
            skips += skipped.count - earlier
    return skips


def _is_paced(view: View, job: int) -> bool:
    return view.get(view.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_PACED)) is not None


def _has_queue(view: View, job: int) -> bool:
    cursor, prefix = view.cursor(view.tables.extras), keys.extra(keys.pack_id(job), keys.EXTRA_WAITING)
    return cursor.set_range(prefix) and cursor.key().startswith(prefix)


def _waiting_since(view: View, job: int, since_ms: int, now_ms: int, plan_of: Callable[[JobRecord], Plan]) -> int:
    """Counts up to FEWEST_TICKS ticks after `since_ms` that are queued, or wait their turn to catch up."""
    waiting = sum(since_ms < one_ms <= now_ms for one_ms in queued_ms(view, keys.pack_id(job)))
    if _is_paced(view, job) and (record := get_job(view, job)) and record.waits and record.schedule:
        # A catch-up interval postpones a job even if its runs may overlap.
        is_only_paced = record.profile.catch_up_interval_ms and record.profile.overlap == OVERLAP_POLICY_ALLOW
        after_ms = max(since_ms, record.row.scheduled_for_ms - 1)
        waiting += 0 if is_only_paced else len(plan_of(record).ticks(after_ms, FEWEST_TICKS, now_ms))
    return min(waiting, FEWEST_TICKS)


def _usual_ms(view: View, packed_job: bytes) -> Iterator[int]:
    """Yields how long the job's latest successes took. If retention has removed all, its handler stands in."""
    if (job_row := job_table.get(view, packed_job)) is None:
        return
    has_success, reader, has_gap = False, ExecutionReader(view), False
    newest = rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
    for _, execution_row in job_history.runs(view, packed_job, newest, _MAX_LINKS):
        if standings.has_succeeded(execution_row):
            has_success, row = True, rows.ExecutionRow.unpack(execution_row)
            # The row has only the start of the last attempt, and a flow may have done its work in an earlier one.
            yield row.ended_ms - (row.started_ms if row.attempt == 1 else row.fired_ms)
        previous = rows.number_at(execution_row, rows.EXECUTION_PREVIOUS)
        has_gap = has_gap or (previous != 0 and reader.status(previous) is None)
    if has_gap and not has_success:
        profile = get_profile(view, job_row[rows.JOB_PROFILE])
        yield longest_attempt_ms(view, profile.namespace, profile.handler)
