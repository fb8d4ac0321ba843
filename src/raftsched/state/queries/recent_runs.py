"""Reads a job's most recent runs and skips, which job lists show as a short history."""

from collections.abc import Iterator
from heapq import merge
from itertools import islice

from raftsched.state.queries.jobs import JobRecord
from raftsched.state.queries.occurrences import skips_before
from raftsched.state.queries.search.executions import chain
from raftsched.state.queries.search.steps import Found
from raftsched.store import keys, rows
from raftsched.store.environment import View


def recent_runs(view: View, job: JobRecord, count: int) -> list[Found | rows.SkippedRow]:
    """Returns the newest `count` executions and skipped ranges, merged by time.

    An execution's time is when it fired.
    """
    # `chain` yields an item without a row for each gap that retention has left in the job's history. At worst a gap
    # precedes each execution, so twice as many items are read.
    links = islice(chain(view, job.id, job.row.last_execution), 2 * count)
    executions: Iterator[Found | rows.SkippedRow] = ((execution, row) for execution, row, _ in links if row is not None)
    skips = (rows.SkippedRow.unpack(value) for _, value in skips_before(view, keys.pack_id(job.id), keys.MAX_ID))
    return list(islice(merge(skips, executions, key=_time_ms, reverse=True), count))


def _time_ms(run: Found | rows.SkippedRow) -> int:
    if isinstance(run, rows.SkippedRow):
        return run.last_scheduled_for_ms
    _, execution_row = run
    return rows.number_at(execution_row, rows.EXECUTION_FIRED_MS)
