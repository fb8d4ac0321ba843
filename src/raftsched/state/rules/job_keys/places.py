"""Keeps the second job of a key from becoming ready, and frees the place of a job that ends."""

from collections.abc import Iterable, Sequence
from operator import attrgetter

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.rules.executions.retries import defer
from raftsched.state.rules.executions.revoke import leave_waiting
from raftsched.store import arrays, keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.families import NEVER_MS
from raftsched.store.jobs import job_table, key_holders, key_rows


def admit(context: ApplyContext, new: ExecutionBatch) -> ExecutionBatch:
    """Defers the new executions that have a job ahead. Returns the others, for the caller to make ready."""
    writer, tables = context.writer, context.tables
    if not writer.has_rows(tables.job_keys):
        return new
    packed_jobs = _jobs_with_keys(new, context.catalog.columns(new["profile"]))
    # The jobs have left the due index, where replacing.py may have kept their positions.
    for paced, _ in writer.get_many(
        tables.extras, [keys.extra(packed_job, keys.EXTRA_PACED) for packed_job in packed_jobs]
    ):
        writer.delete(tables.extras, paced)
    found = writer.get_many(tables.job_keys, key_rows.digests_of(writer, packed_jobs))
    behind = {jobs[keys.ID_BYTES :] for _, jobs in found}.intersection(packed_jobs)
    if writer.has_rows(tables.key_holders):
        behind.update(jobs[-keys.ID_BYTES :] for digest, jobs in found if any(key_holders.holding_jobs(writer, digest)))
    if not behind:
        return new
    is_behind = arrays.ints([packed_job in behind for packed_job in new.packed_jobs()]) != 0
    for execution_key, execution_row in new.where(is_behind).items():
        defer(context, execution_key, execution_row, NEVER_MS)
    return new.where(~is_behind)


def admit_one(context: ApplyContext, packed_job: bytes) -> None:
    """Like `admit`, for a waiting job whose execution may be ready already."""
    if key_holders.job_ahead(context.writer, keys.unpack_id(packed_job)):
        for execution_key, execution_row in executions_of(context, [packed_job]):
            leave_waiting(context, execution_key, execution_row)
            defer(context, execution_key, execution_row, NEVER_MS)


def is_deferred(execution_row: bytes) -> bool:
    return execution_row[rows.EXECUTION_STATUS] == ExecutionState.SNOOZED and not has_begun(execution_row)


def has_begun(execution_row: bytes) -> bool:
    return any(execution_row[rows.EXECUTION_TOKEN])


def ready_ms(context: ApplyContext, execution_row: bytes) -> int:
    """Returns when a waiting job's execution may be ready: now, at its due time, or NEVER_MS if a job is ahead."""
    job = rows.number_at(execution_row, rows.EXECUTION_JOB)
    if key_holders.job_ahead(context.writer, job):
        return NEVER_MS
    profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
    due_ms = profile.due_ms(job, rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR))
    return context.now_ms if rows.cause_of(execution_row) else max(context.now_ms, due_ms)


def executions_of(context: ApplyContext, packed_jobs: Sequence[bytes]) -> list[tuple[bytes, bytes]]:
    """Returns the key and row of the newest execution of each job that has fired."""
    newest = {job_row[rows.JOB_LAST_EXECUTION] for job_row in job_table.get_all(context.writer, packed_jobs)}
    fired = sorted(newest - {keys.NO_EXECUTION})
    return context.executions.get_many(fired) if fired else []


def waiting_job(context: ApplyContext, digest: bytes) -> bytes:
    """Returns the job in the key's waiting place; empty if there is none."""
    last = (context.writer.get(context.tables.job_keys, digest) or b"")[-keys.ID_BYTES :]
    if not last or any(has_begun(execution_row) for _, execution_row in executions_of(context, [last])):
        return b""
    return last


def on_replayed(context: ApplyContext, packed_job: bytes) -> None:
    """Puts the job into the waiting place of its key, if it has a key. The caller must end a job that was there."""
    writer, table = context.writer, context.tables.job_keys
    for digest in key_rows.digests_of(writer, [packed_job]):
        begun = (writer.get(table, digest) or b"").removesuffix(waiting_job(context, digest))
        writer.put(table, digest, begun + packed_job)
        admit_one(context, packed_job)


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, _status: ExecutionState) -> None:
    if packed_jobs := _jobs_with_keys(ended.batch, ended.columns):
        leave(context, packed_jobs)


def leave(context: ApplyContext, packed_jobs: Sequence[bytes]) -> None:
    """Frees the places of jobs that have ended, and lets the jobs behind them move up. Harmless to repeat."""
    writer, table, gone = context.writer, context.tables.job_keys, {b"", *packed_jobs}
    emptied, firsts = [], []
    for digest, jobs in writer.get_many(table, sorted(set(key_rows.digests_of(writer, packed_jobs)))):
        if left := [
            packed_job for packed_job in (jobs[: keys.ID_BYTES], jobs[keys.ID_BYTES :]) if packed_job not in gone
        ]:
            writer.put(table, digest, b"".join(left))
            firsts.append(left[0])
        else:
            emptied.append(digest)
    if emptied:
        writer.delete_many(table, emptied)
    _reschedule(context, firsts)


def move_up(context: ApplyContext, digests: Iterable[bytes]) -> None:
    """Call when holders of these keys have ended."""
    found = context.writer.get_many(context.tables.job_keys, sorted(digests))
    _reschedule(context, [jobs[: keys.ID_BYTES] for _, jobs in found])


def _reschedule(context: ApplyContext, firsts: Sequence[bytes]) -> None:
    # The next Fire makes these ready, since the caller may be in the middle of a lease.
    for execution_key, execution_row in executions_of(context, firsts):
        if is_deferred(execution_row):
            leave_waiting(context, execution_key, execution_row)
            defer(context, execution_key, execution_row, ready_ms(context, execution_row))


def _jobs_with_keys(batch: ExecutionBatch, columns: ProfileColumns) -> list[bytes]:
    if not any(map(attrgetter("has_key"), columns.counts)):
        return []
    return arrays.as_keys(batch["job"][columns.each(lambda traits: traits.has_key) != 0])
