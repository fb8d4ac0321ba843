"""Deletes executions and jobs together with their dependent rows, such as attempts, payloads and index entries.

A deletion requests a sweep for unused profiles and names, unless the caller passes `sweeps=False` and decides itself.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence

import lmdb

from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry, traces
from raftsched.state.rules.dependencies import work_queue
from raftsched.state.rules.firing import backfills
from raftsched.state.rules.job_keys import outdating
from raftsched.state.rules.jobs import declarations
from raftsched.state.rules.occurrences import outages
from raftsched.state.rules.replacement import retired
from raftsched.state.rules.retention import kept_children
from raftsched.store import arrays, keys, rows
from raftsched.store.checksums.layout import ABOVE_ALL_KEYS
from raftsched.store.cursors import ids_with_rows
from raftsched.store.executions import families, shared_attempts, signal_rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table, movable_payloads, retirement_flags, standing_rows
from raftsched.store.jobs import names as job_names
from raftsched.store.meta import meta_keys
from raftsched.store.records import trace_rows
from raftsched.v1 import event_pb2

# The most backfills that are deleted in the same command as their job. Each has up to a few hundred rows, and few jobs
# have more backfills than this.
BACKFILLS_AT_ONCE = 20
# A job's extras are its optional rows, by kind. These two kinds have up to one row per execution: the index by
# scheduled time, and the links across deleted executions. They are deleted with the executions instead of with the job.
_OF_EXECUTIONS = (keys.EXTRA_OUT_OF_ORDER, keys.EXTRA_GAP)
_EXTRAS = tuple(bytes((kind,)) for kind in range(1, keys.EXTRA_LAST + 1) if kind not in _OF_EXECUTIONS)


def remove_executions(context: ApplyContext, gone: ExecutionBatch, *, sweeps: bool = True) -> None:
    """Deletes finished executions with their attempts, output, progress, results and payloads. The ids must ascend.

    A later execution of the job may still point to a deleted one. The history then ends there, unless the caller writes
    a gap row (executions/gaps.py).
    """
    if sweeps:
        context.catalog.marks.note_reference_dropped()
    context.executions.delete(execution_keys := gone.execution_keys())
    tables = context.tables
    for table in (tables.attempts, tables.results, tables.execution_payloads, tables.outputs, tables.progress):
        _remove_prefixed(context, table, execution_keys)
    _remove_prefixed(context, tables.losses, execution_keys)
    movable_payloads.delete_of_executions(context.writer, execution_keys)
    if context.writer.has_rows(tables.families):
        kept_children.on_executions_removed(context, execution_keys)
        for kind in (families.BY_EXECUTION, families.SUPERSEDED, families.TRIGGERED):
            _remove_prefixed(context, tables.families, [kind + key for key in execution_keys])
    shared_attempts.forget(context.writer, execution_keys)
    traces.forget(context, trace_rows.OF_EXECUTION, execution_keys)
    rewind = context.rewind
    for execution_key, execution_row in (gone if rewind.epoch else gone.where(gone.causes != 0)).items():
        if execution_row[rows.EXECUTION_CAUSE] or (
            rewind.epoch and rewind.may_have_run(rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR))
        ):
            packed_job, scheduled_for_ms = (
                execution_row[rows.EXECUTION_JOB],
                keys.unpack_id(execution_row[rows.EXECUTION_SCHEDULED_FOR]),
            )
            context.writer.delete(
                context.tables.extras, keys.extra_out_of_order(packed_job, scheduled_for_ms, execution_key)
            )


def remove_closed_job(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Like remove_closed_jobs, for one job."""
    remove_closed_jobs(context, {packed_job: job_row}, {})


def remove_closed_jobs(
    context: ApplyContext, jobs: Mapping[bytes, bytes], last_rows: Mapping[bytes, bytes], *, sweeps: bool = True
) -> None:
    """Deletes finished or cancelled jobs that have no executions left. `jobs` maps their keys to their rows.

    `last_rows` has the rows of the executions that were just deleted, by key. The jobs' skip records stay until a
    later Reclaim finds that their job is gone.
    """
    packed_jobs = sorted(jobs)
    retired.relink_around(context, [key for key in packed_jobs if retirement_flags.may_forward_outcomes(jobs[key])])
    declarations.on_jobs_removed(context, jobs, last_rows)
    if sweeps:
        context.catalog.marks.note_reference_dropped()
    job_table.delete(context.writer, packed_jobs)
    expiry.on_jobs_removed(context, packed_jobs)
    job_rows = [*map(jobs.__getitem__, packed_jobs)]
    profiles = arrays.ints([int.from_bytes(job_row[rows.JOB_PROFILE]) for job_row in job_rows])
    settings = context.catalog.columns(profiles).settings()
    context.feed.jobs(event_pb2.EVENT_TYPE_JOB_DELETED, packed_jobs, settings)
    with context.writer.prefetching(context.tables.payloads, arrays.unpack(b"".join(packed_jobs))):
        _remove_prefixed(context, context.tables.payloads, packed_jobs)
    outdating.forget(context, packed_jobs)
    standing_rows.forget(context.writer, packed_jobs)
    with_extras = ids_with_rows(context.writer.cursor(context.tables.extras), b"", [*map(keys.unpack_id, packed_jobs)])
    prefixes = [packed_job + kind for packed_job in map(keys.pack_id, with_extras) for kind in _EXTRAS]
    _remove_prefixed(context, context.tables.extras, prefixes)
    movable_payloads.delete_of_queues(context.writer, packed_jobs)
    traces.forget(context, trace_rows.OF_JOB, packed_jobs)
    if context.writer.has_rows(context.tables.families):
        prefixes = [families.SIGNAL + key + keys.pack_id(0) for key in packed_jobs]
        signal_rows.discard_queues(context.writer, _remove_prefixed(context, context.tables.families, prefixes))
    if context.writer.has_rows(context.tables.backfills):
        for packed_job in packed_jobs:
            if backfills.forget_some(context, packed_job, BACKFILLS_AT_ONCE) == BACKFILLS_AT_ONCE:
                # The remaining backfills are deleted by later commands, through the same kind of timer that continues a
                # large DeleteJob.
                rest = keys.deadline(keys.DELETION, context.now_ms, keys.unpack_id(packed_job))
                context.writer.put(context.tables.deadlines, rest, keys.NO_EXECUTION)
    # The names that have yet to be freed, by job. The digest needs them freed before a later job's other writes.
    names: dict[bytes, job_names.Name] = {}
    for packed_job, job_row, profile in zip(packed_jobs, job_rows, settings, strict=True):
        if job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME:
            names[packed_job] = profile.source.namespace, rows.job_name(job_row)
        if job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
            job_names.free_many(context.writer, [*names.values()], [*names])
            names.clear()
            outages.drop_deferred_skip(context, job_row[rows.JOB_SCHEDULE], packed_job)
            context.state.jobs_cancelled -= 1
            cancelled_ms = keys.unpack_id(job_row[rows.JOB_CANCELLED_MS])
            expiry.drop_job_check(context, packed_job, job_row, cancelled_ms)
            # Earlier releases wrote this timer for a job that was cancelled without an execution.
            context.writer.delete(
                context.tables.deadlines, keys.deadline(keys.CANCELLED, cancelled_ms, keys.unpack_id(packed_job))
            )
    job_names.free_many(context.writer, [*names.values()], [*names])
    for packed_job in sorted(context.cancelling.intersection(packed_jobs)):
        forget_cancelling(context, packed_job)
    for packed_job in packed_jobs if context.graph.has_edges else ():
        work_queue.removed(context, packed_job)


def forget_cancelling(context: ApplyContext, packed_job: bytes) -> None:
    """Clears the flag by which a cancelled job's executions are cancelled when they come up for a lease.

    Call when the job has no execution left that could be leased.
    """
    if packed_job in context.cancelling:
        context.writer.delete(context.tables.meta, meta_keys.META_CANCELLING + packed_job)
        context.cancelling.discard(packed_job)


def _remove_prefixed(context: ApplyContext, table: lmdb._Database, prefixes: Sequence[bytes]) -> list[bytes]:
    """Removes the rows with these ascending prefixes of one length from a sparse table, and returns their keys."""
    found: list[bytes] = []
    cursor, at = context.writer.cursor(table), 0
    while at < len(prefixes) and cursor.set_range(prefixes[at]):
        key, size = cursor.key(), len(prefixes[at])
        while (at := bisect_left(prefixes, key[:size], at)) < len(prefixes) and key.startswith(prefixes[at]):
            found.append(key)
            key = cursor.key() if cursor.next() else ABOVE_ALL_KEYS
    if found:
        context.writer.delete_many(table, found)
    return found
