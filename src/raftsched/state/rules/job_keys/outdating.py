"""Records which dead letters a newer job of their key has outdated; see store/jobs/replayable_keys.py.

The jobs of a key first run in order of id. So a job that ends needs to update only the row just before its own.
"""

from operator import attrgetter

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.store import keys
from raftsched.store.cursors import rows_beyond
from raftsched.store.executions import families
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import key_rows


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, _status: ExecutionState) -> None:
    if any(map(attrgetter("has_key"), ended.traits)):
        has_key = ended.columns.each(lambda traits: traits.has_key) != 0
        _record(context, ended.batch.where(has_key & (ended.batch["token"] != 0)))


def _record(context: ApplyContext, ran: ExecutionBatch) -> None:
    writer, table = context.writer, context.tables.replayable_keys
    replayable = set(ran["job"][ran["status"] == ExecutionState.DEAD_LETTER].tolist())
    replayable.update(
        family.job for _, family in families.among_executions(writer, ran.ids.tolist()) if family.children
    )
    if not (replayable or writer.has_rows(table)):
        return
    cursor = writer.cursor(table)
    extras = [keys.extra(packed_job, keys.EXTRA_KEY) for packed_job in sorted(ran.packed_jobs())]
    for extra, value in writer.get_many(context.tables.extras, extras):
        packed_job, digest = extra[: keys.ID_BYTES], value[: key_rows.DIGEST_BYTES]
        older, newer_job = next(rows_beyond(cursor, digest + packed_job, backwards=True), (b"", b""))
        if older.startswith(digest) and newer_job == keys.NO_JOB:
            writer.put(table, older, packed_job)
        if keys.unpack_id(packed_job) in replayable and writer.get(table, digest + packed_job) is None:
            writer.put(table, digest + packed_job, keys.NO_JOB)


def forget(context: ApplyContext, packed_jobs: list[bytes]) -> None:
    """Call before these jobs' extras are deleted."""
    writer, table = context.writer, context.tables.replayable_keys
    if writer.has_rows(table):
        extras = [keys.extra(packed_job, keys.EXTRA_KEY) for packed_job in packed_jobs]
        for extra, value in writer.get_many(context.tables.extras, extras):
            writer.delete(table, value[: key_rows.DIGEST_BYTES] + extra[: keys.ID_BYTES])
