"""Finds the due jobs that a bulk cancel of executions must also cover.

In a large backlog, many due jobs have not fired yet and so have no execution to cancel. The action's preview, the dry
run that precedes it, records them in the field `due_jobs`, as a due time and a range of job ids. The filter may limit
the executions to a time range. For an unfired job, that range is compared with the time at which the job could have
fired: its due time, or its creation if that is later.
"""

from collections.abc import Iterator

from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.queries.backlogs import due_ranges
from raftsched.state.queries.jobs import get_profile, jitter_of, last_execution_row
from raftsched.state.queries.search import contents, jobs
from raftsched.state.queries.search.matchers import DECODE_COST, LOOKUP_COST, ExecutionMatcher
from raftsched.state.queries.search.progress import Progress
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.v1 import bulk_pb2, job_pb2


def due_now(view: View, action: bulk_pb2.BulkAction, now_ms: int) -> bulk_pb2.DueJobs | None:
    """Returns the action's `due_jobs` as of now; None if no job is due, or the filter can match none of them."""
    wanted, matcher = action.executions, ExecutionMatcher(view, action.executions)
    if action.kind != bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS:
        return None
    due_ms = min(now_ms, matcher.until_ms - 1)
    if wanted.error_class or wanted.error_contains or wanted.failure_group or due_ms < matcher.since_ms:
        return None
    if wanted.states and int(ExecutionState.PENDING) not in wanted.states:
        return None
    found, shards = due_ranges(view, due_ms)
    first, last = 1, view.state().jobs
    if shards == keys.SHARDS:
        ids = found["job"][found["execution"] == 0].tolist()
        first, last = min(ids, default=last + 1), min(last, max(ids, default=0) + keys.ADJACENT_IDS)
    if matcher.jobs:
        # A filter by name matches all jobs that have had the name, but only the newest of them can still be due.
        first, last = max(first, *matcher.jobs), min(last, max(matcher.jobs))
    due = bulk_pb2.DueJobs(first_job_id=first, last_job_id=last)
    due.due_time.FromMilliseconds(due_ms)
    return due if first <= last else None


def newest_first(view: View, action: bulk_pb2.BulkAction, newest_job: int) -> Iterator[Progress[int]]:
    """Scans for matching jobs that are still due, or that have fired since the preview and are unfinished.

    A progress report's position is the newest job id that has yet to be scanned.
    """
    wanted, due = action.executions, action.due_jobs
    due_ms, alike = due.due_time.ToMilliseconds(), job_pb2.JobFilter(labels=wanted.labels, arguments=wanted.arguments)
    for field in (
        "namespace",
        "queue",
        "handler",
        "name_contains",
        "search_steps",
        "parent_job_id",
        *contents.TEXT_FIELDS,
    ):
        setattr(alike, field, getattr(wanted, field))
    matcher = ExecutionMatcher(view, wanted)
    for position, cost, found in jobs.by_id(view, alike, min(newest_job, due.last_job_id) + 1, newest_first=True):
        job, job_row = found or (position - 1, None)
        if job < max(1, due.first_job_id):
            return
        if job_row is None or (matcher.jobs is not None and job not in matcher.jobs):
            yield Progress(job, cost)
        elif matcher.is_timed and not _is_in_time(view, matcher, job, job_row):
            yield Progress(job, cost + 2 * LOOKUP_COST)
        elif rows.number_at(job_row, rows.JOB_LAST_EXECUTION) > action.newest_id and _has_unfinished_execution(
            view, job_row
        ):
            yield Progress(job, cost + DECODE_COST, found)
        else:
            waits = job_row[rows.JOB_STATE] == rows.JOB_WAITING
            is_due = waits and _due_ms(view, job, job_row) <= due_ms
            yield Progress(job, cost + 1 + waits * 2 * LOOKUP_COST, found if is_due else None)


def _is_in_time(view: View, matcher: ExecutionMatcher, job: int, job_row: bytes) -> bool:
    """Whether the filter's time range overlaps the time from the job's creation to its due time.

    This also accepts a job that is due after the range. That is harmless: the action fires only jobs that are due by
    the time in `due_jobs`, and that time is within the range.
    """
    created_ms = rows.number_at(job_row, rows.JOB_CREATED_MS)
    return matcher.overlaps(created_ms, max(created_ms, _due_ms(view, job, job_row)))


def _due_ms(view: View, job: int, job_row: bytes) -> int:
    """Returns the time at which a waiting job is due, including its jitter or a delay by `catch_up_interval`."""
    if (paced := view.get(view.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_PACED))) is not None:
        return keys.unpack_id(paced)
    return rows.number_at(job_row, rows.JOB_SCHEDULED_FOR) + jitter_of(
        job, get_profile(view, job_row[rows.JOB_PROFILE])
    )


def _has_unfinished_execution(view: View, job_row: bytes) -> bool:
    execution_row = last_execution_row(view, job_row)
    return execution_row is not None and execution_row[rows.EXECUTION_STATUS] not in TERMINAL
