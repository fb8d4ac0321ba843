"""Finds the unfinished executions of a job, and maintains the `unfinished` table that lists them for some jobs.

A job is *tracked* in that table if its overlap policy must count or find them at every occurrence
(Profile.tracks_unfinished). A job is also tracked temporarily, in `context.tracked`, while it has unfinished executions
that its policy does not expect, as after a replay or a change of policy. An untracked job with the overlap policy SKIP
can have only its newest execution unfinished. For any other untracked job, the history (the linked list of its
executions) is searched. A job with orphans (children/orphans.py) is tracked too, and so is one with deferred
executions (occurrences/deferral.py).
"""

from itertools import islice

from raftsched.model import limits
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.store import keys, rows
from raftsched.store.executions import deferred_rows, orphan_rows
from raftsched.store.meta import meta_keys
from raftsched.store.writer import has_at_least

# The most executions of one job that one command reads. If a cancelled job has older unfinished executions, they are
# cancelled by later commands (commands/cancelled_backlog.py).
MAX_EXECUTIONS = limits.HISTORY_SEARCH_MAX

# An execution's key and row.
Execution = tuple[bytes, bytes]


def is_limited(settings: Profile) -> bool:
    """Whether an unfinished execution can matter to the next occurrence."""
    return settings.tracks_unfinished or settings.skips_overlap


def in_flight(context: ApplyContext, packed_job: bytes, job_row: bytes) -> tuple[list[Execution], bool]:
    """Returns the job's unfinished executions, and whether there may be more beyond MAX_EXECUTIONS.

    The oldest comes first. The order matters to a cancel: each cancelled execution may start a downstream job, whose
    overlap policy must get the ticks in ascending order.
    """
    found, has_more = _newest_first(context, packed_job, job_row)
    return found[::-1], has_more


def _newest_first(context: ApplyContext, packed_job: bytes, job_row: bytes) -> tuple[list[Execution], bool]:
    """Works like `in_flight`, but always returns the newest execution first.

    Searches the history only if the job allows unlimited overlap, or `require_history_search` was called for it.
    """
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE])
    if context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_UNSEARCHED)) is not None:
        return _search(context, job_row[rows.JOB_LAST_EXECUTION], MAX_EXECUTIONS)
    if settings.tracks_unfinished or packed_job in context.tracked:
        tracked = of_job(context, packed_job, MAX_EXECUTIONS + 1)
        found = context.executions.get_many(sorted(tracked[:MAX_EXECUTIONS]))
        return list(reversed(found)), len(tracked) > MAX_EXECUTIONS
    if settings.skips_overlap:
        return _search(context, job_row[rows.JOB_LAST_EXECUTION], 1)[0], False
    return _search(context, job_row[rows.JOB_LAST_EXECUTION], MAX_EXECUTIONS)


def is_unstarted(execution_row: bytes) -> bool:
    """Whether the execution is PENDING or deferred, and has had no attempt."""
    row = rows.ExecutionRow.unpack(execution_row)
    return (row.status == ExecutionState.PENDING and not row.attempt) or (
        row.status == ExecutionState.SNOOZED and not row.token
    )


def admitted(context: ApplyContext, packed_job: bytes, job_row: bytes, limit: int) -> list[bytes]:
    """Returns the keys of up to `limit` unfinished executions that are not deferred."""
    if packed_job in context.tracked or context.catalog.profile(job_row[rows.JOB_PROFILE]).tracks_unfinished:
        return list(islice(deferred_rows.admitted(context.writer, packed_job), limit))
    return [execution_key for execution_key, _ in in_flight(context, packed_job, job_row)[0][:limit]]


def require_history_search(context: ApplyContext, packed_job: bytes) -> None:
    """Makes `in_flight` always search this job's history.

    Call when the job's overlap policy changes while it may have more unfinished executions than one search can find.
    """
    context.writer.put(context.tables.extras, keys.extra(packed_job, keys.EXTRA_UNSEARCHED), b"")


def _search(context: ApplyContext, newest: bytes, limit: int) -> tuple[list[Execution], bool]:
    found: list[Execution] = []
    execution_key = newest
    for _ in range(limit):
        if execution_key == keys.NO_EXECUTION:
            break
        execution_row = context.executions.get(execution_key)
        if execution_row is None:
            # Retention has deleted this execution, so the search can end: all older executions are finished, and
            # retention has kept only the dead letters among them.
            return found, False
        if execution_row[rows.EXECUTION_STATUS] not in IS_TERMINAL:
            found.append((execution_key, execution_row))
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    return found, execution_key != keys.NO_EXECUTION


def of_job(context: ApplyContext, packed_job: bytes, limit: int | None = None) -> list[bytes]:
    """Returns the keys of up to `limit` unfinished executions of a tracked job, in the order of deferred_rows.py."""
    found: list[bytes] = []
    cursor = context.writer.cursor(context.tables.unfinished)
    if cursor.set_range(packed_job):
        for key in cursor.iternext(values=False):
            if not key.startswith(packed_job) or len(found) == limit:
                break
            found.append(key[-keys.ID_BYTES :])
    return found


def count_reaches(context: ApplyContext, packed_job: bytes, count: int) -> bool:
    """Whether a tracked job has at least `count` unfinished executions."""
    return has_at_least(context.writer, context.tables.unfinished, packed_job, count)


def has_orphans(context: ApplyContext, packed_job: bytes) -> bool:
    return packed_job in context.tracked and any(orphan_rows.below(context.writer, packed_job))


def add(context: ApplyContext, packed_job: bytes, execution_key: bytes) -> None:
    context.writer.put(context.tables.unfinished, keys.unfinished(packed_job, execution_key), b"")


def remove(context: ApplyContext, packed_job: bytes, execution_key: bytes) -> bool:
    """Removes the execution from the table, and returns whether it was listed."""
    return context.writer.delete(context.tables.unfinished, keys.unfinished(packed_job, execution_key))


def track(context: ApplyContext, packed_job: bytes) -> None:
    """Tracks the job, regardless of its overlap policy, until it has no unfinished execution and no orphans."""
    if packed_job not in context.tracked:
        context.writer.put(context.tables.meta, meta_keys.META_TRACKED + packed_job, b"")
        context.tracked.add(packed_job)


def untrack(context: ApplyContext, packed_job: bytes) -> None:
    if packed_job in context.tracked:
        context.writer.delete(context.tables.meta, meta_keys.META_TRACKED + packed_job)
        context.tracked.discard(packed_job)


def forget(context: ApplyContext, packed_job: bytes) -> None:
    """Removes the job's list, which must have no deferred execution, and ends its temporary tracking."""
    for execution_key in of_job(context, packed_job):
        remove(context, packed_job, execution_key)
    untrack(context, packed_job)


def set_deferring(context: ApplyContext, packed_job: bytes) -> None:
    """Keeps the job off the fast paths that start executions, which know nothing of deferral."""
    if packed_job not in context.deferring:
        context.writer.put(context.tables.meta, meta_keys.META_DEFERRING + packed_job, b"")
        context.deferring.add(packed_job)


def clear_deferring(context: ApplyContext, packed_job: bytes) -> None:
    context.writer.delete(context.tables.meta, meta_keys.META_DEFERRING + packed_job)
    context.deferring.discard(packed_job)


def any_tracked(context: ApplyContext) -> bool:
    """Whether the table lists any execution of any job. This check is very cheap."""
    return context.writer.has_rows(context.tables.unfinished)
