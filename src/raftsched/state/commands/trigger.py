"""Applies TriggerJob, which runs a job now, outside its schedule.

The job's overlap policy applies to that run, unless the command sets `ignore_overlap`.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import IdempotencyConflict, InvalidField, JobStateForbids, OverlapRefused
from raftsched.model.limits import CONTENT_TYPE_MAX_LENGTH, PAYLOAD_MAX_BYTES, REQUEST_ID_MAX_LENGTH
from raftsched.state.context import ApplyContext
from raftsched.state.results import Triggered
from raftsched.state.rules import traces
from raftsched.state.rules.creation import returning_names
from raftsched.state.rules.executions import payload_types
from raftsched.state.rules.jobs import lookup as job_lookup
from raftsched.state.rules.occurrences import overlap
from raftsched.state.rules.replacement import retired
from raftsched.state.rules.requests import idempotency_keys
from raftsched.store import keys, rows
from raftsched.store.executions import families
from raftsched.store.records import trace_rows
from raftsched.v1 import execution_pb2

# Jobs in these states cannot be triggered: they are cancelled, or run only when their upstreams allow it.
_FORBIDDEN_STATES = (rows.JOB_CANCELLED, rows.JOB_BLOCKED, rows.JOB_BLOCKED_PAUSED, rows.JOB_UPSTREAM_FAILED)
_SECOND_MS = 1_000


def apply_trigger_job(context: ApplyContext, command: command_pb2.TriggerJob) -> Triggered:
    """Starts, queues or skips an extra occurrence of the job. A repeated idempotency key returns the first result.

    Raises InvalidField, JobNotFound, IdempotencyConflict, JobStateForbids or OverlapRefused.
    """
    if len(command.payload) > (max_bytes := PAYLOAD_MAX_BYTES):
        raise InvalidField(f"is larger than {max_bytes} bytes", field="payload")
    if len(command.key) > REQUEST_ID_MAX_LENGTH:
        raise InvalidField(f"must be at most {REQUEST_ID_MAX_LENGTH} characters", field="request_id")
    remembered = keys.trigger(keys.pack_id(command.job), command.key)
    known = context.writer.get(context.tables.idempotency, remembered) if command.key else None
    fingerprint = _fingerprint(command)
    if known is not None:
        before, execution, scheduled_for_ms, skipped = rows.TRIGGERED.unpack(known)
        if before != fingerprint:
            raise IdempotencyConflict(field="request_id", job=str(command.job), execution=str(execution))
        return Triggered(execution, scheduled_for_ms, skipped=bool(skipped))
    packed_job, job_row = job_lookup.find(context, command.job)
    if job_row[rows.JOB_STATE] in _FORBIDDEN_STATES:
        raise JobStateForbids(
            "a job that is cancelled or waits for upstream jobs cannot be triggered", job=str(command.job)
        )
    if families.range_of(context.writer, command.job):
        raise JobStateForbids("a child job runs once, and cannot be triggered", job=str(command.job))
    if context.catalog.profile(job_row[rows.JOB_PROFILE]).has_key:
        raise JobStateForbids("a job with a key cannot be triggered; send it again", job=str(command.job))
    retired.refuse_new_work(context, packed_job)
    if command.refuse_overlap and not command.ignore_overlap and overlap.is_refused(context, packed_job, job_row):
        raise OverlapRefused(job=str(command.job))
    profile = _profile_of_payload(context, job_row, command)
    scheduled_for_ms = free_time_ms(context, packed_job, job_row, context.now_ms)
    started = overlap.start(
        context,
        packed_job,
        job_row,
        scheduled_for_ms,
        execution_pb2.EXECUTION_CAUSE_TRIGGER,
        profile=profile,
        payload=command.payload if command.HasField("payload") else None,
        ignore_overlap=command.ignore_overlap,
    )
    context.writer.put(
        context.tables.extras, keys.extra(packed_job, keys.EXTRA_LAST_TRIGGER), keys.pack_id(scheduled_for_ms)
    )
    if started.execution_key is not None:
        traces.keep(context, trace_rows.OF_EXECUTION, [started.execution_key])
        returning_names.on_run_again(context, packed_job)
    execution = keys.unpack_id(started.execution_key) if started.execution_key is not None else 0
    if command.key:
        row = rows.TRIGGERED.pack(fingerprint, execution, scheduled_for_ms, started.skipped)
        idempotency_keys.put(context, remembered, row, command.key)
    return Triggered(execution, scheduled_for_ms, skipped=started.skipped)


def _profile_of_payload(context: ApplyContext, job_row: bytes, command: command_pb2.TriggerJob) -> bytes | None:
    """Returns the key of the profile (interned settings) for a trigger with its own payload; None to use the job's.

    The content type is part of the profile. Choosing the profile now keeps the type right for this payload, even if the
    job is updated while the occurrence waits in the overlap queue.
    """
    if not command.HasField("payload"):
        return None
    if len(command.content_type) > CONTENT_TYPE_MAX_LENGTH:
        raise InvalidField(f"must be at most {CONTENT_TYPE_MAX_LENGTH} characters", field="content_type")
    of_job = job_row[rows.JOB_PROFILE]
    if command.content_type in ("", context.catalog.profile(of_job).message.content_type):
        return of_job
    context.catalog.check_capacity([payload_types.serialized_with(context, of_job, command.content_type)])
    return payload_types.retyped(context, of_job, command.content_type)


def _fingerprint(command: command_pb2.TriggerJob) -> bytes:
    flags = bytes((command.HasField("payload"), command.ignore_overlap, command.refuse_overlap))
    stated = [command.content_type.encode()] if command.is_type_stated else []
    return keys.digest_key((flags, command.payload, *stated))[: idempotency_keys.FINGERPRINT_BYTES]


def free_time_ms(context: ApplyContext, packed_job: bytes, job_row: bytes, from_ms: int) -> int:
    """Returns the first time from `from_ms` on that is after the job's last trigger and cannot be one of its ticks.

    Handlers identify an occurrence by its scheduled time, so a trigger must not share that time with another
    occurrence.
    """
    last = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_LAST_TRIGGER))
    time_ms = from_ms if last is None else max(from_ms, keys.unpack_id(last) + 1)
    tick_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE:
        return time_ms + (time_ms == tick_ms)
    # Ticks of a cron schedule are whole seconds.
    every_ms = context.catalog.schedule(job_row[rows.JOB_SCHEDULE]).every_ms
    is_tick = (time_ms - tick_ms) % every_ms == 0 if every_ms else time_ms % _SECOND_MS == 0
    return time_ms + is_tick
