"""Starts one execution of a job beside its schedule: a replay, a trigger, a backfill, a dependency that is met."""

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules import ran_ahead
from raftsched.state.rules.lifecycle import status
from raftsched.store import keys, rows

_PENDING = status(ExecutionState.PENDING)


def spawn(
    context: ApplyContext,
    job_key: bytes,
    job_row: bytes,
    scheduled_for_ms: int,
    cause: int,
    *,
    profile: bytes | None = None,
) -> tuple[bytes, bytes]:
    """A new PENDING execution, the newest of its job; its key, and the job's row as it was written.

    `cause` is a value of raftsched.v1.ExecutionCause. `profile`, a profile's key, stands in for the job's own.
    """
    context.state.executions += 1
    execution = context.state.executions
    execution_key = keys.pack_id(execution)
    profile = job_row[rows.JOB_PROFILE] if profile is None else profile
    head = (
        job_key
        + job_row[rows.JOB_LAST_EXECUTION]
        + keys.pack_id(scheduled_for_ms)
        + bytes((cause,))
        + job_row[rows.JOB_PAYLOAD_BYTES]
        + profile
        + keys.pack_id(context.now_ms)
    )
    unleased = bytes(rows.EXECUTION_STATUS - len(head))
    rest = bytes(rows.EXECUTION_BYTES - rows.EXECUTION_STARTED_MS.start)
    context.executions.put(execution_key, head + unleased + _PENDING + rest)
    if not cause and ran_ahead.has_run(context, job_key, scheduled_for_ms):
        # The tick has waited in the overlap queue since before a rewind.
        ran_ahead.note(context, job_key, scheduled_for_ms, execution_key)
    job_row = rows.changed_job(job_row, last_execution=execution_key)
    context.writer.put(context.tables.jobs, job_key, job_row)
    context.ready.add({context.catalog.profile(profile).lane: [execution]})
    return execution_key, job_row
