"""Records which dead letters a newer job of their key has outdated; see store/jobs/replayable_keys.py.

The jobs of a key first run in order of id. So a job that ends needs to update only the row just before its own.
"""

from itertools import islice
from operator import attrgetter

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.job_keys import places
from raftsched.store import keys, rows
from raftsched.store.cursors import keys_with_prefix, rows_beyond
from raftsched.store.executions import families
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import key_rows
from raftsched.store.meta.meta_keys import META_OUTDATING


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


def begin_level(context: ApplyContext) -> None:
    """Starts a pass over the jobs that ended at level 4."""
    if context.writer.has_rows(context.tables.dead_letters):
        context.writer.put(context.tables.meta, META_OUTDATING, keys.NO_JOB)


def is_migrating(context: ApplyContext) -> bool:
    return context.writer.has_rows(context.tables.meta, META_OUTDATING)


def migrate_some(context: ApplyContext, limit: int) -> None:
    writer, tables = context.writer, context.tables
    if not limit or (position := writer.get(tables.meta, META_OUTDATING)) is None:
        return
    extras = list(islice(keys_with_prefix(writer.cursor(tables.extras), b"", position + b"\0"), limit))
    keyed = [key[: keys.ID_BYTES] for key in extras if key[keys.ID_BYTES] == keys.EXTRA_KEY]
    if ran := [
        (key, row)
        for key, row in places.executions_of(context, keyed)
        if row[rows.EXECUTION_STATUS] in IS_TERMINAL and places.has_begun(row)
    ]:
        _record(context, ExecutionBatch.of_rows(*zip(*ran, strict=True)))
    if len(extras) == limit:
        writer.put(tables.meta, META_OUTDATING, extras[-1])
    else:
        writer.delete(tables.meta, META_OUTDATING)
