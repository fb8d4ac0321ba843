"""The unfinished executions of the jobs that need them tracked.

A job needs that if its overlap policy asks at every occurrence (Profile.tracks_unfinished), or while it is in
`context.tracked`. Any other job with the policy SKIP can have only its newest execution unfinished.
"""

from raftsched.model import levels, limits
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.store import keys, rows
from raftsched.store.meta import meta_keys
from raftsched.store.writer import has_at_least

# Executions of one job that one command looks at. If a job has more, the others under way are
# found when their turn comes.
MAX_EXECUTIONS = limits.HISTORY_SEARCH_MAX

# Key and row.
Execution = tuple[bytes, bytes]


def in_flight(context: ApplyContext, job_key: bytes, job_row: bytes) -> tuple[list[Execution], bool]:
    """The executions of a job, whose row this is, that are not finished; whether there may be more.

    From level 3 on, the oldest comes first. A cancel ends them in this order, and the overlap policies of followers
    need the oldest tick first.
    """
    found, has_more = _newest_first(context, job_key, job_row)
    return found[::-1] if context.level >= levels.LEVEL_3 else found, has_more


def _newest_first(context: ApplyContext, job_key: bytes, job_row: bytes) -> tuple[list[Execution], bool]:
    """Only where any number may overlap, or might until the policy changed, the job's history has to be searched."""
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE])
    if context.writer.get(context.tables.extras, keys.extra(job_key, keys.EXTRA_UNSEARCHED)) is not None:
        return _search(context, job_row[rows.JOB_LAST_EXECUTION], MAX_EXECUTIONS)
    if settings.tracks_unfinished or job_key in context.tracked:
        tracked = of_job(context, job_key, MAX_EXECUTIONS + 1)
        found = context.executions.get_many(tracked[:MAX_EXECUTIONS])
        return list(reversed(found)), len(tracked) > MAX_EXECUTIONS
    if settings.skips_overlap:
        return _search(context, job_row[rows.JOB_LAST_EXECUTION], 1)[0], False
    return _search(context, job_row[rows.JOB_LAST_EXECUTION], MAX_EXECUTIONS)


def is_unstarted(execution_row: bytes) -> bool:
    """Whether an execution waits for its first worker."""
    is_pending = execution_row[rows.EXECUTION_STATUS] == ExecutionState.PENDING
    return is_pending and not rows.ExecutionRow.unpack(execution_row).attempt


def require_history_search(context: ApplyContext, job_key: bytes) -> None:
    """More executions than were looked at may be under way of a job whose policy changes: `in_flight` searches."""
    context.writer.put(context.tables.extras, keys.extra(job_key, keys.EXTRA_UNSEARCHED), b"")


def _search(context: ApplyContext, newest: bytes, limit: int) -> tuple[list[Execution], bool]:
    found: list[Execution] = []
    execution_key = newest
    for _ in range(limit):
        if execution_key == keys.NO_EXECUTION:
            break
        execution_row = context.executions.get(execution_key)
        if execution_row is None:
            # Earlier executions are finished, and only their dead letters are kept.
            return found, False
        if execution_row[rows.EXECUTION_STATUS] not in IS_TERMINAL:
            found.append((execution_key, execution_row))
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    return found, execution_key != keys.NO_EXECUTION


def of_job(context: ApplyContext, job_key: bytes, limit: int | None = None) -> list[bytes]:
    """Keys of the unfinished executions of a job that is kept track of, oldest first, up to `limit`."""
    found: list[bytes] = []
    cursor = context.writer.cursor(context.tables.unfinished)
    if cursor.set_range(job_key):
        for key in cursor.iternext(values=False):
            if not key.startswith(job_key) or len(found) == limit:
                break
            found.append(key[keys.ID_BYTES :])
    return found


def are_so_many(context: ApplyContext, job_key: bytes, count: int) -> bool:
    """Whether so many executions of a job that is kept track of, or more, are unfinished."""
    return has_at_least(context.writer, context.tables.unfinished, job_key, count)


def add(context: ApplyContext, job_key: bytes, execution_key: bytes) -> None:
    context.writer.put(context.tables.unfinished, keys.unfinished(job_key, execution_key), b"")


def remove(context: ApplyContext, job_key: bytes, execution_key: bytes) -> bool:
    """Whether it stood there."""
    return context.writer.delete(context.tables.unfinished, keys.unfinished(job_key, execution_key))


def track(context: ApplyContext, job_key: bytes) -> None:
    """Tracks this job, whatever its profile says, until none of its executions is unfinished."""
    if job_key not in context.tracked:
        context.writer.put(context.tables.meta, meta_keys.META_TRACKED + job_key, b"")
        context.tracked.add(job_key)


def untrack(context: ApplyContext, job_key: bytes) -> None:
    if job_key in context.tracked:
        context.writer.delete(context.tables.meta, meta_keys.META_TRACKED + job_key)
        context.tracked.discard(job_key)


def any_tracked(context: ApplyContext) -> bool:
    """Whether any execution of any job stands here; costs next to nothing."""
    return context.writer.has_rows(context.tables.unfinished)
