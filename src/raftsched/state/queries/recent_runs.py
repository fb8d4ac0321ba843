"""Reads the short history that job lists show."""

from collections.abc import Iterator
from heapq import merge
from itertools import islice

from raftsched.state.queries.jobs import JobRecord
from raftsched.state.queries.search.executions import chain
from raftsched.state.queries.search.steps import Found
from raftsched.store import keys, rows
from raftsched.store.cursors import rows_beyond
from raftsched.store.environment import View


def recent_runs(view: View, job: JobRecord, count: int) -> list[Found | rows.SkippedRow]:
    """The newest executions and skipped ranges together. An execution counts from the time when it fired."""
    # Each execution may lie beyond a gap.
    links = islice(chain(view, job.id, job.row.last_execution), 2 * count)
    executions: Iterator[Found | rows.SkippedRow] = ((execution, row) for execution, row, _ in links if row is not None)
    return list(islice(merge(_skips(view, keys.pack_id(job.id)), executions, key=_time_ms, reverse=True), count))


def _skips(view: View, job_key: bytes) -> Iterator[rows.SkippedRow]:
    for key, value in rows_beyond(view.cursor(view.tables.skipped), job_key + keys.LAST_ID, backwards=True):
        if not key.startswith(job_key):
            return
        yield rows.SkippedRow.unpack(value)


def _time_ms(run: Found | rows.SkippedRow) -> int:
    if isinstance(run, rows.SkippedRow):
        return run.last_scheduled_for_ms
    _, execution_row = run
    return rows.number_at(execution_row, rows.EXECUTION_FIRED_MS)
