"""Leaves out of a backfill the times that the replaced and pruned jobs of the job's name have served."""

from collections.abc import Sequence

from raftsched.model.limits import JITTER_MAX_MS
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.jobs import JobRecord, jobs_of_name
from raftsched.state.queries.occurrences import queued_ms
from raftsched.state.queries.search.executions import chain
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs.namesakes import kept_steps

# Nobody can replay these after the end of their job, so a backfill is the only way to their times.
_LOST = (ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED)


def not_run_before(view: View, job: JobRecord, ticks_ms: Sequence[int]) -> list[int]:
    """`ticks_ms` ascend. The earlier jobs get no new ticks, so the answer holds until the backfill is stored."""
    name, left = job.row.name, list(ticks_ms)
    earlier = jobs_of_name(view, job.profile.namespace, name) if name else set(kept_steps(view, job.id, ""))
    for job_key, job_row in view.get_many(view.tables.jobs, [*map(keys.pack_id, earlier - {job.id})]):
        if left:
            served, until_ms = _served(view, job_key, job_row, left[0], job.row.created_ms)
            left = [tick_ms for tick_ms in left if tick_ms > until_ms and tick_ms not in served]
    return left


def _served(view: View, job_key: bytes, job_row: bytes, start_ms: int, ended_ms: int) -> tuple[set[int], int]:
    """The times that a job has run or will run, and the time up to which retention has removed its executions."""
    served, fired_ms = set(queued_ms(view, job_key)), ended_ms
    for _, execution_row, _ in chain(view, keys.unpack_id(job_key), rows.number_at(job_row, rows.JOB_LAST_EXECUTION)):
        if execution_row is None:
            return served, min(fired_ms, ended_ms)
        fired_ms = rows.number_at(execution_row, rows.EXECUTION_FIRED_MS)
        if fired_ms + JITTER_MAX_MS < start_ms:
            break
        if execution_row[rows.EXECUTION_STATUS] not in _LOST:
            served.add(rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR))
    return served, -1
