"""Carries out the sends of a create command that has job keys, and applies CancelJobsByKey. See rules/job_keys/."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import chain

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import InvalidField
from raftsched.model.limits import REQUEST_ID_MAX_LENGTH
from raftsched.state.commands.pause import resume_job
from raftsched.state.context import ApplyContext
from raftsched.state.memory.schedule_interning import InternedSchedule
from raftsched.state.results import JobsCancelled, JobsCreated
from raftsched.state.rules.children.cancelling import cancel_family
from raftsched.state.rules.creation.columns import JobColumns
from raftsched.state.rules.creation.new_jobs import intern_profiles, write_jobs
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.executions.revoke import end_all_as_revoked, leave_waiting, revoke_all
from raftsched.state.rules.firing import fire_singly
from raftsched.state.rules.job_keys import places, replacing
from raftsched.state.rules.job_keys.decision import (
    Decision,
    Occupant,
    Send,
    families_to_cancel,
    occupants_of,
    tenant_of,
)
from raftsched.state.rules.occurrences import start_deadline
from raftsched.state.rules.occurrences.spawn import spawn
from raftsched.state.rules.requests import idempotency_keys
from raftsched.state.rules.stopping.cancellation import set_cancelled
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table, key_rows
from raftsched.v1 import worker_pb2


def write_sends(
    context: ApplyContext,
    command: command_pb2.CreateJobs,
    jobs: JobColumns,
    decision: Decision,
    schedules: list[InternedSchedule | None],
) -> JobsCreated:
    """Creates and replaces jobs as decided, with one write however many sends a job got. `end_jobs` must follow."""
    if decision.uncontested:
        return _write_uncontested(context, command, jobs, decision.uncontested)
    writer, tables = context.writer, context.tables
    absorbing = [decision.absorbing[job] for job in sorted(decision.absorbing)]
    job_rows = None
    if decision.new:
        values = _values(jobs, decision.new)
        job_rows = write_jobs(context, values, intern_profiles(context, values, command), schedules).rows
    keyed = [one for one in (*absorbing, *decision.new) if one.digest]
    extra_keys = [keys.extra(keys.pack_id(one.job), keys.EXTRA_KEY) for one in keyed]
    extras = [key_rows.pack(one.digest, one.sends, one.sent_ms, one.text) for one in keyed]
    writer.put_many(tables.extras, extra_keys, extras)
    digests = sorted({one.digest for one in (*decision.new, *decision.ended)} - {b""})
    listed = [b"".join([keys.pack_id(one.job) for one in decision.places[digest]]) for digest in digests]
    writer.put_many(tables.job_keys, digests, listed)
    if replaced := [one for one in absorbing if one.send >= 0]:
        values = _values(jobs, replaced)
        replacing.replace(context, replaced, values, intern_profiles(context, values, command))
    return JobsCreated(decision.job_ids, False, decision.merged if any(decision.merged) else (), job_rows)


def _write_uncontested(
    context: ApplyContext, command: command_pb2.CreateJobs, jobs: JobColumns, sends: Sequence[Send]
) -> JobsCreated:
    writer, tables, now_ms = context.writer, context.tables, context.now_ms
    due_ms = [
        asked_ms if policy.max_delay_ms is None else min(asked_ms, now_ms + policy.max_delay_ms)
        for asked_ms, (_, _, policy) in zip(jobs.due_ms, sends, strict=True)
    ]
    created = write_jobs(context, replace(jobs, due_ms=due_ms), intern_profiles(context, jobs, command), [])
    packed_jobs = id_columns.pack_id_range(created.job_ids[0], len(sends))
    extras = [key_rows.pack(digest, 1, now_ms, text) for digest, text, _ in sends]
    writer.put_many(tables.extras, [keys.extra(packed_job, keys.EXTRA_KEY) for packed_job in packed_jobs], extras)
    job_of = {digest: packed_job for (digest, _, _), packed_job in zip(sends, packed_jobs, strict=True)}
    writer.put_many(tables.job_keys, digests := sorted(job_of), [*map(job_of.__getitem__, digests)])
    return replace(created, job_ids=[*created.job_ids])


def end_jobs(context: ApplyContext, decision: Decision) -> None:
    """Ends the jobs that have lost their places. Call it last, so that the command's new downstreams are notified."""
    for family in chain.from_iterable(decision.replaced_families.values()):
        cancel_family(context, family)
    if late := [keys.pack_id(one.job) for one in decision.ended if one.is_past_deadline]:
        _skip(context, late)
    if replaced := [keys.pack_id(one.job) for one in decision.ended if not one.is_past_deadline]:
        cancel_now(context, replaced, worker_pb2.CANCEL_REASON_REPLACED)


def _values(jobs: JobColumns, occupants: Sequence[Occupant]) -> JobColumns:
    return replace(jobs.some([one.send for one in occupants]), due_ms=[one.due_ms for one in occupants])


def _skip(context: ApplyContext, packed_jobs: Sequence[bytes]) -> None:
    """Ends jobs that are past their start deadlines, as their timers or their firing would."""
    for packed_job, job_row in job_table.get_many(context.writer, packed_jobs):
        time_ms = rows.number_at(job_row, rows.JOB_SCHEDULED_FOR)
        if job_row[rows.JOB_STATE] == rows.JOB_PAUSED:
            resume_job(context, command_pb2.ResumeJob(job=keys.unpack_id(packed_job)))
        if job_row[rows.JOB_STATE] != rows.JOB_FIRED:
            due_entry.remove(context, packed_job, job_row)
            spawn(
                context, packed_job, rows.changed_job(job_row, state=rows.JOB_FIRED), time_ms, fire_singly.OF_SCHEDULE
            )
        start_deadline.record(context, packed_job, job_row, time_ms, fire_singly.OF_SCHEDULE)
    executions = places.executions_of(context, packed_jobs)
    for execution in executions:
        leave_waiting(context, *execution)
    end_all_as_revoked(context, executions, are_skipped=True)


def cancel_now(context: ApplyContext, packed_jobs: Sequence[bytes], reason: int) -> None:
    revoke_all(context, places.executions_of(context, packed_jobs), reason)
    for packed_job, job_row in job_table.get_many(context.writer, packed_jobs):
        set_cancelled(context, packed_job, job_row)


def apply_cancel_jobs_by_key(context: ApplyContext, command: command_pb2.CancelJobsByKey) -> JobsCancelled:
    """Cancels a key's jobs with their descendants, without waiting for a worker.

    Of a job that has ended, it cancels the unfinished descendants. The result lists that job too.

    A repeated request id returns the first result. Raises InvalidField or PermissionDenied.
    """
    if len(command.request_id) > REQUEST_ID_MAX_LENGTH:
        raise InvalidField(f"must be at most {REQUEST_ID_MAX_LENGTH} characters", field="request_id")
    digest = key_rows.digest(key_rows.scope(command.namespace, command.handler), command.key)
    remembered = keys.digest_key((b"cancel by key", b"", digest, command.request_id.encode()))
    if (known := context.writer.get(context.tables.idempotency, remembered)) is not None:
        return JobsCancelled([job for job in id_columns.unpack_ids(known) if job], existed=True)
    occupants = occupants_of(context, [digest]).get(digest, [])
    for one in occupants:
        one.require_queues(frozenset(command.queues))
    holding = families_to_cancel(context, digest, occupants, frozenset(command.queues))
    if command.tenant and context.level >= levels.KEYS_OF_TENANTS:
        jobs = sorted({keys.pack_id(job) for job in (*(one.job for one in occupants), *(one.job for one in holding))})
        found, tenant = job_table.get_many(context.writer, jobs), command.tenant.encode()
        own = {keys.unpack_id(packed_job) for packed_job, job_row in found if tenant_of(context, job_row) == tenant}
        occupants, holding = [one for one in occupants if one.job in own], [one for one in holding if one.job in own]
    for family in holding:
        cancel_family(context, family)
    cancel_now(context, [keys.pack_id(one.job) for one in occupants], worker_pb2.CANCEL_REASON_REQUESTED)
    job_ids = [family.job for family in holding] + [one.job for one in occupants]
    if command.request_id:
        # In this table, only the rows of the index by time have an empty value.
        idempotency_keys.put(context, remembered, id_columns.pack_ids(job_ids or [0]), command.request_id)
    return JobsCancelled(job_ids)
