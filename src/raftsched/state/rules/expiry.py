"""Writes the expiry index, through which retention finds what it can remove without searching.

The index (store/records/expiry_rows.py) has two kinds of rows:

* A *check* says "examine these subjects at this time". A *subject* is, for example, an execution, a job or a session.
* A *waiter* is an execution that must stay until some event, such as the replay of a dead letter. The event *wakes* it
  by adding a check.

Both are only hints. Reclaim, the command that enforces retention, decides by the subject's current state, and adds a
new row for a subject that stays. A stale or duplicate row is therefore harmless, whereas a missing one is a leak.

Invariant: whatever can expire has a check or is a waiter, with one exception. Reclaim also walks through all executions
in order of id as they reach the default retention age (commands/retention.py). An execution that this cursor has yet to
reach needs no row for that age.
"""

from collections.abc import Sequence
from operator import attrgetter

import numpy as np

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.cursors import ids_with_rows
from raftsched.store.jobs import job_heads, job_table
from raftsched.store.meta import meta_keys
from raftsched.store.records.expiry_rows import ANY, CHECK_KEY, WAITER_KEY, Awaited, Check, Timing, waiters_of


def add_check(context: ApplyContext, timing: Timing, time_ms: int, kind: Check, numbers: Sequence[int]) -> None:
    context.expiry.add_check(timing, time_ms, kind, numbers)


def check_now(context: ApplyContext, kind: Check, numbers: Sequence[int]) -> None:
    add_check(context, Timing.NOW, context.now_ms, kind, numbers)


def at_age(own_age_ms: int, since_ms: int) -> tuple[Timing, int]:
    """Returns the timing and the time of a check that is due one retention age after `since_ms`.

    `own_age_ms` is the job's retention age, or 0 if the job uses the cluster's default.
    """
    return (Timing.AT if own_age_ms else Timing.AFTER_DEFAULT_AGE), since_ms + own_age_ms


def check_job_at_age(context: ApplyContext, packed_job: bytes, job_row: bytes, since_ms: int) -> None:
    add_check(context, *_at_age_of(context, job_row, since_ms), Check.JOBS, [keys.unpack_id(packed_job)])


def drop_job_check(context: ApplyContext, packed_job: bytes, job_row: bytes, since_ms: int) -> None:
    """Deletes the check that `check_job_at_age` added. This only saves space, since a stale check is harmless."""
    key = CHECK_KEY.pack(*_at_age_of(context, job_row, since_ms), Check.JOBS, keys.unpack_id(packed_job))
    context.writer.delete(context.tables.expiry, key)


def _at_age_of(context: ApplyContext, job_row: bytes, since_ms: int) -> tuple[Timing, int]:
    return at_age(context.catalog.profile(job_row[rows.JOB_PROFILE]).retention_age_ms, since_ms)


def add_waiter(context: ApplyContext, awaited: Awaited, job: int, number: int, execution: int) -> None:
    context.writer.put(context.tables.expiry, WAITER_KEY.pack(awaited, job, number, execution), b"")


def awaited_jobs(context: ApplyContext, awaited: Awaited, jobs: Sequence[int]) -> set[int]:
    """Returns those of the jobs in which some waiter awaits an event of the kind `awaited`."""
    return set(ids_with_rows(context.writer.cursor(context.tables.expiry), bytes((awaited,)), jobs))


def wake(context: ApplyContext, job: int, number: int = ANY, awaited: Awaited = Awaited.RUN) -> None:
    if _has_rows(context, waiters_of(awaited, job, number)):
        check_now(context, Check.WAITERS, (job, awaited, 0 if number == ANY else number, 0, number))


def _has_rows(context: ApplyContext, prefix: bytes) -> bool:
    cursor = context.writer.cursor(context.tables.expiry)
    return cursor.set_range(prefix) and cursor.key().startswith(prefix)


def default_max_executions(context: ApplyContext) -> int:
    writer, meta, key = context.writer, context.tables.meta, meta_keys.META_MAX_EXECUTIONS
    return int.from_bytes(writer.get(meta, key) or b"") if writer.has_rows(meta, key) else 0


# --- events ---


def on_run_ended(context: ApplyContext, job: int, scheduled_for_ms: int) -> None:
    """Wakes the executions that wait for this run of the job, or for any of its runs.

    Call when an execution ends, and when a dead letter is replayed or discarded.
    """
    wake(context, job, scheduled_for_ms)
    wake(context, job, 0)


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, _status: ExecutionState) -> None:
    """Wakes the waiters, and adds checks for the executions whose retention is not just the default age."""
    batch, columns, jobs = ended.batch, ended.columns, ended.batch["job"]
    has_waiters = context.writer.has_rows(context.tables.expiry, bytes((Awaited.RUN,)))
    if has_waiters and (awaited := awaited_jobs(context, Awaited.RUN, jobs.tolist())):
        for job, scheduled_for_ms in zip(jobs.tolist(), batch["scheduled_for_ms"].tolist(), strict=True):
            if job in awaited:
                on_run_ended(context, job, scheduled_for_ms)
    if True in (batch.causes != 0).tobytes():
        # Retention follows the job's current settings. A replay or a queued trigger may carry older settings, so the
        # profiles are read from the jobs instead of from the executions.
        profiles = job_heads.profiles_of(context.writer, jobs)
        columns = context.catalog.columns(profiles + (profiles == 0) * batch["profile"])
    if any(map(attrgetter("retention_age_ms"), columns.counts)):
        for age_ms, positions in arrays.positions_by_value(columns.each(lambda traits: traits.retention_age_ms)):
            if age_ms:
                ends_ms = np.maximum(batch["fired_ms"], batch["ended_ms"])[positions]
                since_ms = min(context.now_ms, *ends_ms.tolist())
                add_check(context, *at_age(age_ms, since_ms), Check.EXECUTIONS, batch.ids[positions].tolist())
    default = default_max_executions(context)
    if default or any(map(attrgetter("retention_executions"), columns.counts)):
        is_limited = columns.each(lambda traits: traits.retention_executions or default) != 0
        check_now(context, Check.JOBS, arrays.distinct(jobs[is_limited & (batch["previous"] != 0)]).tolist())


def on_retention_changed(context: ApplyContext, packed_job: bytes, job_row: bytes, *, of_age: bool) -> None:
    """Adds an immediate check of the job. If the retention age has changed (`of_age`), also of its executions."""
    job = keys.unpack_id(packed_job)
    context.expiry.restart_count(packed_job)
    check_now(context, Check.JOBS, [job])
    if of_age and (newest := rows.number_at(job_row, rows.JOB_LAST_EXECUTION)):
        check_now(context, Check.HISTORIES, (newest, job, 0))


def on_range_skipped(context: ApplyContext, packed_job: bytes, first_ms: int) -> None:
    """Call after storing a new range of skipped ticks. Only a job's oldest range needs a check."""
    cursor = context.writer.cursor(context.tables.skipped)
    if cursor.set_range(packed_job) and cursor.key() == packed_job + keys.pack_id(first_ms):
        if (job_row := job_table.get(context.writer, packed_job)) is None:
            check_now(context, Check.JOBS, [keys.unpack_id(packed_job)])
        else:
            check_job_at_age(context, packed_job, job_row, first_ms)


def on_upstream_failed(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    context.expiry.note_upstream_failed(packed_job, context.now_ms)
    check_job_at_age(context, packed_job, job_row, context.now_ms)


def check_upstream_failed(context: ApplyContext, packed_jobs: Sequence[bytes]) -> None:
    """Adds an immediate check for those of the jobs that are UPSTREAM_FAILED.

    Such a job is kept while an upstream could revive it, or while a deployment would create it again
    (retention/expired_jobs.py). Call when one of these reasons may have ended.
    """
    found = job_table.get_many(context.writer, packed_jobs)
    failed = [keys.unpack_id(key) for key, job_row in found if job_row[rows.JOB_STATE] == rows.JOB_UPSTREAM_FAILED]
    check_now(context, Check.JOBS, failed)


def on_jobs_removed(context: ApplyContext, packed_jobs: Sequence[bytes]) -> None:
    jobs = id_columns.unpack_ids(b"".join(packed_jobs))
    check_now(context, Check.JOBS, list(ids_with_rows(context.writer.cursor(context.tables.skipped), b"", jobs)))
    for awaited in Awaited:
        for job in sorted(awaited_jobs(context, awaited, jobs)):
            wake(context, job, ANY, awaited)
