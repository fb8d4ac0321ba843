"""Removes executions and jobs with all that belongs to them alone."""

from collections.abc import Mapping, Sequence

import lmdb

from raftsched.state.context import ApplyContext
from raftsched.state.rules import traces
from raftsched.state.rules.dependencies import work_queue
from raftsched.state.rules.firing import backfills
from raftsched.state.rules.jobs import declarations
from raftsched.state.rules.replacement import retired
from raftsched.store import keys, rows
from raftsched.store.executions import shared_attempts
from raftsched.store.jobs import names as job_names
from raftsched.store.meta import meta_keys
from raftsched.store.records import trace_rows
from raftsched.v1 import event_pb2

# Backfills that go with their job; each is some hundred rows at most, and hardly any job has had more.
BACKFILLS_AT_ONCE = 20
# Kinds of extras that a job has few of: an EXTRA_OUT_OF_ORDER goes with its execution, an EXTRA_GAP with the way back.
_OF_EXECUTIONS = (keys.EXTRA_OUT_OF_ORDER, keys.EXTRA_GAP)
_EXTRAS = tuple(bytes((kind,)) for kind in range(1, keys.EXTRA_LAST + 1) if kind not in _OF_EXECUTIONS)


def remove_executions(context: ApplyContext, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes]) -> None:
    """Executions that have ended, in order of id, with their rows. Attempts, notes, results and own payloads go too.

    An execution that comes after one of them names it as the one before: there a history ends, or has a gap (gaps.py).
    """
    context.catalog.marks.note_reference_dropped()
    context.executions.delete(execution_keys)
    tables = context.tables
    for table in (tables.attempts, tables.results, tables.execution_payloads, tables.outputs, tables.progress):
        _remove_prefixed(context, table, execution_keys)
    shared_attempts.forget(context.writer, execution_keys)
    traces.forget(context, trace_rows.OF_EXECUTION, execution_keys)
    rewind = context.rewind
    for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True):
        if execution_row[rows.EXECUTION_CAUSE] or (
            rewind.epoch and rewind.may_have_run(rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR))
        ):
            job_key, scheduled_for_ms = (
                execution_row[rows.EXECUTION_JOB],
                keys.unpack_id(execution_row[rows.EXECUTION_SCHEDULED_FOR]),
            )
            context.writer.delete(
                context.tables.extras, keys.extra_out_of_order(job_key, scheduled_for_ms, execution_key)
            )


def remove_closed_job(context: ApplyContext, job_key: bytes, job_row: bytes) -> None:
    """Like remove_closed_jobs, for one job."""
    remove_closed_jobs(context, {job_key: job_row}, {})


def remove_closed_jobs(context: ApplyContext, jobs: Mapping[bytes, bytes], last_rows: Mapping[bytes, bytes]) -> None:
    """Jobs, with their rows, that have run their only time or are cancelled, and have no executions any more.

    Their skipped ranges go later, when a pass does not find their job. `last_rows` has the rows of the
    executions that have just been removed, by key.
    """
    job_keys = sorted(jobs)
    retired.relink_around(context, [key for key in job_keys if jobs[key][rows.JOB_NAME_BYTES] != rows.NO_NAME])
    declarations.on_jobs_removed(context, jobs, last_rows)
    context.catalog.marks.note_reference_dropped()
    _delete_ranges(context, context.tables.jobs, job_keys)
    context.feed.jobs(event_pb2.EVENT_TYPE_JOB_DELETED, job_keys, map(jobs.__getitem__, job_keys))
    _remove_prefixed(context, context.tables.payloads, job_keys)
    _remove_prefixed(context, context.tables.extras, [job_key + kind for job_key in job_keys for kind in _EXTRAS])
    traces.forget(context, trace_rows.OF_JOB, job_keys)
    if context.writer.has_rows(context.tables.backfills):
        for job_key in job_keys:
            if backfills.forget_some(context, job_key, BACKFILLS_AT_ONCE) == BACKFILLS_AT_ONCE:
                # The remaining rows go like those of a deleted job.
                rest = keys.deadline(keys.DELETION, context.now_ms, keys.unpack_id(job_key))
                context.writer.put(context.tables.deadlines, rest, keys.NO_EXECUTION)
    for job_key in job_keys:
        job_row = jobs[job_key]
        if job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME:
            free_name(context, job_key, job_row)
        if job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
            context.state.jobs_cancelled -= 1
            cancelled_ms = keys.unpack_id(job_row[rows.JOB_CANCELLED_MS])
            context.writer.delete(
                context.tables.deadlines, keys.deadline(keys.CANCELLED, cancelled_ms, keys.unpack_id(job_key))
            )
    for job_key in sorted(context.cancelling.intersection(job_keys)):
        forget_cancelling(context, job_key)
    for job_key in job_keys:
        work_queue.removed(context, job_key)


def forget_cancelling(context: ApplyContext, job_key: bytes) -> None:
    """Call when a job that was cancelled has no execution any more that could be leased."""
    if job_key in context.cancelling:
        context.writer.delete(context.tables.meta, meta_keys.META_CANCELLING + job_key)
        context.cancelling.discard(job_key)


def free_name(context: ApplyContext, job_key: bytes, job_row: bytes) -> None:
    namespace = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.namespace
    job_names.free(context.writer, namespace, rows.job_name(job_row), job_key)


def _delete_ranges(context: ApplyContext, table: lmdb._Database, ascending: Sequence[bytes]) -> None:
    """Deletes rows that must exist, whose keys ascend; those that have no other between them in one go."""
    ranges: list[list[bytes]] = []
    cursor = context.writer.cursor(table)
    following = b""
    for key in ascending:
        if key == following:
            ranges[-1].append(key)
        else:
            ranges.append([key])
            cursor.set_key(key)
        following = cursor.key() if cursor.next() else b""
    for neighbours in ranges:
        context.writer.delete_adjacent(table, neighbours)


def _remove_prefixed(context: ApplyContext, table: lmdb._Database, prefixes: Sequence[bytes]) -> None:
    """Removes the rows with these ascending prefixes from a sparse table, with at most one seek for each."""
    found: list[bytes] = []
    cursor = context.writer.cursor(table)
    key = b""
    for prefix in prefixes:
        if key < prefix:
            if not cursor.set_range(prefix):
                break
            key = cursor.key()
        while key.startswith(prefix):
            found.append(key)
            if not cursor.next():
                break
            key = cursor.key()
    if found:
        context.writer.delete_many(table, found)
