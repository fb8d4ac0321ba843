"""Maintains the stored counts behind the metrics: paused jobs and dead letters per namespace, and watched jobs.

A *watched* job has opted into per-job metrics with the label `raftsched/metrics=true`. Its row in the `stored_counts`
table has the time of its last success, and its *awaited time*: the scheduled time for which the next success is
expected.
"""

from collections.abc import Sequence

from raftsched.state.context import ApplyContext
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import find_among
from raftsched.store.jobs import job_table
from raftsched.store.records.stored_count_rows import (
    DEAD_COUNT,
    PAUSED,
    PAUSED_COUNT,
    WATCH_LABEL,
    WATCH_VALUE,
    WATCHED,
)
from raftsched.v1 import event_pb2

PACKED_LABEL = rows.pack_job_tail("", [(WATCH_LABEL, WATCH_VALUE)])


def apply_changes(context: ApplyContext) -> None:
    """Updates the counts from the events that the log entry has produced.

    Call at the end of an entry, before `context.feed.append` stores the events and clears them from memory.
    """
    writer, table = context.writer, context.tables.stored_counts
    for change in context.feed.changes:
        match change.type:
            case event_pb2.EVENT_TYPE_EXECUTION_SUCCEEDED if writer.has_rows(table, WATCHED):
                for packed_job in _find(context, WATCHED, change.executions.packed_jobs()):
                    update_job(context, packed_job, has_succeeded=True)
            case event_pb2.EVENT_TYPE_JOB_DELETED:
                for packed_job in _find(context, PAUSED, change.packed_jobs) | _find(
                    context, WATCHED, change.packed_jobs
                ):
                    update_job(context, packed_job)
            case event_pb2.EVENT_TYPE_JOB_CREATED | event_pb2.EVENT_TYPE_JOB_SKIPPED:
                # new_jobs.py registers new watched jobs directly, which is cheaper than reading every new job here.
                pass
            case _:
                for packed_job in change.packed_jobs:
                    update_job(context, packed_job)


def update_job(context: ApplyContext, packed_job: bytes, *, has_succeeded: bool = False) -> None:
    """Updates the stored counts to match the job's current row, or its deletion."""
    job_row = job_table.get(context.writer, packed_job)
    _update_pause_count(context, packed_job, job_row)
    _update_watch(context, packed_job, job_row, has_succeeded=has_succeeded)


def _update_pause_count(context: ApplyContext, packed_job: bytes, job_row: bytes | None) -> None:
    counted_in = context.writer.get(context.tables.stored_counts, PAUSED + packed_job)
    if job_row is not None and job_row[rows.JOB_STATE] in rows.PAUSED_STATES:
        if counted_in is None:
            namespace = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.namespace.encode()
            context.writer.put(context.tables.stored_counts, PAUSED + packed_job, namespace)
            _add(context, PAUSED_COUNT + namespace, 1)
    elif counted_in is not None:
        context.writer.delete(context.tables.stored_counts, PAUSED + packed_job)
        _add(context, PAUSED_COUNT + counted_in, -1)


def _update_watch(context: ApplyContext, packed_job: bytes, job_row: bytes | None, *, has_succeeded: bool) -> None:
    before = context.writer.get(context.tables.stored_counts, WATCHED + packed_job)
    if job_row is None or not _is_watched(job_row):
        if before is not None:
            context.writer.delete(context.tables.stored_counts, WATCHED + packed_job)
        return
    success_ms, awaited_ms = keys.unpack_pair(before) if before is not None else (0, 0)
    # `awaited_ms` is the scheduled time of the run whose success the job awaits. Once it has passed, it stays until an
    # execution succeeds, so that the job shows as overdue.
    if has_succeeded or not 0 < awaited_ms <= context.now_ms:
        has_time = job_row[rows.JOB_STATE] in (rows.JOB_WAITING, rows.JOB_PAUSED)
        awaited_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]) if has_time else 0
    times = id_columns.pack_ids((context.now_ms if has_succeeded else success_ms, awaited_ms))
    context.writer.put(context.tables.stored_counts, WATCHED + packed_job, times)


def _is_watched(job_row: bytes) -> bool:
    return (
        PACKED_LABEL in job_row
        and job_row[rows.JOB_STATE] != rows.JOB_CANCELLED
        and rows.JobRow.unpack(job_row).labels.get(WATCH_LABEL) == WATCH_VALUE
    )


def count_dead_letter(context: ApplyContext, entry: bytes, change: int) -> None:
    """Counts a row that was added to `dead_letters` (`change` is 1) or removed from it (-1)."""
    context.state.dead_letters += change
    namespace = keys.interned_text(keys.NAMESPACE, keys.unpack_dead_letter(entry)[0])
    (name,) = context.writer.get_all(context.tables.interned, [namespace])
    _add(context, DEAD_COUNT + name, change)


def _find(context: ApplyContext, kind: bytes, packed_jobs: Sequence[bytes]) -> dict[bytes, bytes]:
    return find_among(context.writer.cursor(context.tables.stored_counts), kind, packed_jobs)


def _add(context: ApplyContext, key: bytes, change: int) -> None:
    if count := int.from_bytes(context.writer.get(context.tables.stored_counts, key) or b"") + change:
        context.writer.put(context.tables.stored_counts, key, keys.pack_id(count))
    else:
        context.writer.delete(context.tables.stored_counts, key)
