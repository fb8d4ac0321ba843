"""Reads backfills, which run a recurring job for past ticks, and finds out which ticks have run or are pending."""

import heapq
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, islice

from raftsched.model import levels
from raftsched.model.errors import StoreCorrupt
from raftsched.model.limits import JITTER_MAX_MS
from raftsched.state.queries.jobs import JobRecord, jitter_of
from raftsched.state.queries.occurrences import queued_ms
from raftsched.state.queries.pages import Page
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import seek_before
from raftsched.store.environment import View, level_of
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import lineage
from raftsched.store.jobs.backfill_rows import BackfillRow, backfill_key, id_of, of_job, ticks_of
from raftsched.store.jobs.declarations import with_prefix
from raftsched.v1 import backfill_pb2


@dataclass(frozen=True, slots=True)
class BackfillRecord:
    id: int
    row: BackfillRow


def get_backfill(view: View, backfill: int) -> BackfillRecord | None:
    """Returns the backfill with this id, or None."""
    value = view.get(view.tables.backfills, backfill_key(backfill))
    return BackfillRecord(backfill, BackfillRow.unpack(value)) if value is not None else None


def list_backfills(view: View, jobs: Iterable[int], *, before: int | None, limit: int) -> Page[BackfillRecord, int]:
    """Returns a page of the jobs' backfills with ids under `before` (None for all), newest first."""
    scans = [_newest_first(view, job, keys.MAX_ID if before is None else before) for job in jobs]
    found = list(islice(heapq.merge(*scans, key=lambda one: -one.id), limit + 1))
    items = found[:limit]
    return Page(items, items[-1].id if len(found) > limit else None, len(items))


def _newest_first(view: View, job: int, before: int) -> Iterator[BackfillRecord]:
    packed_job = keys.pack_id(job)
    cursor = view.cursor(view.tables.backfills)
    found = seek_before(cursor, of_job(packed_job, before))
    while found and cursor.key().startswith(of_job(packed_job)[: -keys.ID_BYTES]):
        record = get_backfill(view, id_of(cursor.key()))
        if record is None:
            raise StoreCorrupt(f"backfill {id_of(cursor.key())} of job {job} is missing")
        yield record
        found = cursor.prev()


def running_backfill(view: View, job: int) -> BackfillRecord | None:
    """Returns the job's running backfill, or None. A job has one at a time, so only its newest can be running."""
    newest = next(_newest_first(view, job, keys.MAX_ID), None)
    return newest if newest is not None and newest.row.state == backfill_pb2.BACKFILL_STATE_RUNNING else None


def next_pending_ms(view: View, backfill: int, from_ms: int) -> int | None:
    """Returns the first tick from `from_ms` on that the backfill has yet to run, or None."""
    columns = _pending_ticks(view, backfill)
    return next((column[bisect_left(column, from_ms)] for column in columns if column[-1] >= from_ms), None)


def pending_among(view: View, job: int, times_ms: Iterable[int]) -> set[int]:
    """Returns those of `times_ms` that the job's running backfill has yet to run."""
    backfill = running_backfill(view, job)
    return set(times_ms).intersection(chain.from_iterable(_pending_ticks(view, backfill.id))) if backfill else set()


def _pending_ticks(view: View, backfill: int) -> Iterator[Sequence[int]]:
    return (id_columns.unpack_ids(value) for _, value in with_prefix(view, view.tables.backfills, ticks_of(backfill)))


def times_that_ran(view: View, job: JobRecord, start_ms: int, limit: int) -> tuple[set[int], int]:
    """Returns the scheduled times that a backfill from `start_ms` on need not run, as a set and a cutoff.

    The set has the times in the overlap queues of the job and its predecessors, and those of up to `limit` of their
    newest executions. All times up to the cutoff count as run, because retention has removed executions before it. This
    mirrors the search in rules/firing/backfill_slices.py.
    """
    execution_key, packed_job = keys.pack_id(job.row.last_execution), keys.pack_id(job.id)
    earlier = [*lineage.of_job(view, packed_job)] if level_of(view) >= levels.REMEMBERED_TICKS else []
    ran = set(queued_ms(view, packed_job)).union(*(queued_ms(view, one.packed_job) for one in earlier))
    fired_ms, cutoff_ms = keys.MAX_MS, 0
    for _ in range(limit):
        if fired_ms + JITTER_MAX_MS < start_ms:
            break
        if execution_key == keys.NO_EXECUTION:
            if not earlier:
                break
            one = earlier.pop(0)
            packed_job, fired_ms, cutoff_ms = one.packed_job, one.replaced_ms, max(cutoff_ms, one.forgotten_ms)
            execution_key = one.job_row[rows.JOB_LAST_EXECUTION] if one.job_row else keys.NO_EXECUTION
            continue
        execution_row = ExecutionReader(view).get(execution_key)
        if execution_row is None or execution_row[rows.EXECUTION_JOB] != packed_job:
            return ran, max(cutoff_ms, fired_ms + _early_by(job))
        fired_ms = keys.unpack_id(execution_row[rows.EXECUTION_FIRED_MS])
        ran.add(keys.unpack_id(execution_row[rows.EXECUTION_SCHEDULED_FOR]))
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    return ran, cutoff_ms


def _early_by(job: JobRecord) -> int:
    """Returns how long before its scheduled time the job fires because of jitter; 0 if it does not fire early."""
    return max(0, -jitter_of(job.id, job.profile))
