"""Gives a waiting job new values. It keeps its id, and that of its execution if it has fired.

A job that was due and is still due keeps its position in the due index or the ready queue. Otherwise a key that gets
sends all the time would never reach the front of a backlog.
"""

from raftsched.model import levels
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry, traces
from raftsched.state.rules.creation.columns import JobColumns
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.executions import retries
from raftsched.state.rules.executions.revoke import leave_waiting
from raftsched.state.rules.job_keys import places
from raftsched.state.rules.job_keys.decision import Occupant
from raftsched.state.rules.occurrences import overlap, start_deadline
from raftsched.store import keys, rows
from raftsched.store.executions import signal_rows
from raftsched.store.jobs import job_table, payloads
from raftsched.store.records import trace_rows
from raftsched.v1 import event_pb2


def replace(context: ApplyContext, replaced: list[Occupant], values: JobColumns, profile_ids: list[int]) -> None:
    """`values` and `profile_ids` are parallel to `replaced`, whose ids must ascend."""
    writer, tables = context.writer, context.tables
    packed_jobs = [keys.pack_id(one.job) for one in replaced]
    for at, (packed_job, one) in enumerate(zip(packed_jobs, replaced, strict=True)):
        payload, due_ms, profile = values.payloads[at], values.due_ms[at], keys.pack_small_id(profile_ids[at])
        head = one.job_row[: rows.JOB.size]
        head = rows.changed_job(
            head, scheduled_for_ms=due_ms, created_ms=one.created_ms, payload_bytes=len(payload), profile=profile
        )
        job_table.put(writer, packed_job, job_row := head + values.labels[at])
        context.feed.job(event_pb2.EVENT_TYPE_JOB_UPDATED, packed_job, job_row)
        payloads.replace(writer, packed_job, payload)
        if context.level >= levels.CHOSEN_REPLAYS:
            signal_rows.forget_outdated(writer, one.job)
        _move_payload_boundary(context, packed_job, one)
        if at in values.delayed:
            writer.put(tables.extras, keys.extra(packed_job, keys.EXTRA_DELAYED), keys.pack_id(due_ms))
        else:
            writer.delete(tables.extras, keys.extra(packed_job, keys.EXTRA_DELAYED))
        if one.execution_row:
            _replace_execution(context, job_row, one.execution_row)
        elif job_row[rows.JOB_STATE] == rows.JOB_WAITING:
            _move_due_entry(context, packed_job, one.job_row, job_row)
        if profile != one.job_row[rows.JOB_PROFILE]:
            context.catalog.marks.note_reference_dropped()
            overlap.policy_changed(context, packed_job, one.job_row, job_row)
    traces.forget(context, trace_rows.OF_JOB, packed_jobs)
    traces.keep(context, trace_rows.OF_JOB, packed_jobs, values.traces)


def _move_payload_boundary(context: ApplyContext, packed_job: bytes, one: Occupant) -> None:
    """Records that the new payload is that of the waiting execution, and of no earlier one."""
    waiting = one.execution_row
    earlier = waiting[rows.EXECUTION_PREVIOUS] if waiting else one.job_row[rows.JOB_LAST_EXECUTION]
    was_updated = waiting and waiting[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD
    if (earlier != keys.NO_EXECUTION or was_updated) and context.level >= levels.PAYLOAD_BOUNDARIES:
        payloads.set_boundary(context.writer, packed_job, earlier)


def _move_due_entry(context: ApplyContext, packed_job: bytes, before: bytes, job_row: bytes) -> None:
    was_due_ms = keys.due_ms_of(due_entry.key_of(context, packed_job, before))
    profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
    due_ms = profile.due_ms(keys.unpack_id(packed_job), rows.number_at(job_row, rows.JOB_SCHEDULED_FOR))
    if was_due_ms <= due_ms <= context.now_ms:
        context.writer.put(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PACED), keys.pack_id(was_due_ms))
    else:
        due_entry.remove(context, packed_job, before)
        due_entry.put(context, packed_job, job_row)


def _replace_execution(context: ApplyContext, job_row: bytes, before: bytes) -> None:
    execution_key, row = job_row[rows.JOB_LAST_EXECUTION], bytearray(before)
    if row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD:
        # An update of the job has left the execution a copy of the payload with which it fired.
        payloads.delete(context.writer, context.tables.execution_payloads, execution_key)
        row[rows.EXECUTION_CAUSE] &= rows.CAUSE_BITS
    if row[rows.EXECUTION_PROFILE] != job_row[rows.JOB_PROFILE]:
        context.catalog.marks.note_reference_dropped()
    row[rows.EXECUTION_SCHEDULED_FOR] = job_row[rows.JOB_SCHEDULED_FOR]
    row[rows.EXECUTION_PAYLOAD_BYTES] = job_row[rows.JOB_PAYLOAD_BYTES]
    row[rows.EXECUTION_PROFILE] = job_row[rows.JOB_PROFILE]
    move_execution(context, execution_key, before, bytes(row))


def move_execution(context: ApplyContext, execution_key: bytes, before: bytes, after: bytes) -> None:
    """Writes a waiting job's execution with another time or profile, and moves its timers and its entry in a queue."""
    old, new = (context.catalog.profile(row[rows.EXECUTION_PROFILE]) for row in (before, after))
    old_ms, new_ms = (rows.number_at(row, rows.EXECUTION_SCHEDULED_FOR) for row in (before, after))
    start_deadline.unwatch(context, old, execution_key, old_ms)
    start_deadline.watch(context, new, execution_key, new_ms, rows.cause_of(after))
    # Retention may be waiting for the end of this run, which it knows by the old time.
    expiry.wake(context, rows.number_at(before, rows.EXECUTION_JOB), old_ms)
    ready_ms = places.ready_ms(context, after)
    if before[rows.EXECUTION_STATUS] == ExecutionState.PENDING and ready_ms <= context.now_ms:
        context.executions.put(execution_key, after, same_state=True)
        old_bytes, new_bytes = (rows.number_at(row, rows.EXECUTION_PAYLOAD_BYTES) for row in (before, after))
        turns_small = new_bytes <= SMALL_PAYLOAD_MAX_BYTES < old_bytes
        if turns_small or (old.lane, old.concurrency_rate, old.fifo) != (new.lane, new.concurrency_rate, new.fifo):
            leave_waiting(context, execution_key, before)
            context.ready_for(after[rows.EXECUTION_SUSPICION]).add_each({keys.unpack_id(execution_key): new})
        return
    if ready_ms <= context.now_ms:
        ready_ms = min(ready_ms, rows.number_at(before, rows.EXECUTION_CHANGED_MS))
    leave_waiting(context, execution_key, before)
    retries.defer(context, execution_key, after, ready_ms)
