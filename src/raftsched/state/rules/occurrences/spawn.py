"""Creates PENDING executions outside the batch path of the Fire command.

`spawn` creates one execution of any cause, such as a late tick, a trigger, a backfill or a replay. It does not check
the overlap policy; `overlap.start` does. `spawn_downstreams` is the fast path for jobs whose dependencies are met.
"""

from collections.abc import Iterable, Sequence

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext, grouped
from raftsched.state.rules.executions.transitions import status
from raftsched.state.rules.occurrences import ran_ahead
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table
from raftsched.v1 import execution_pb2

# The fields of a new execution's row that follow the time of its firing.
_UNLEASED = rows.changed_execution(bytes(rows.EXECUTION_BYTES), status=status(ExecutionState.PENDING))[
    rows.EXECUTION_FIRED_MS.stop :
]
_JOB_FIRED = bytes((rows.JOB_FIRED,))
_OUT_OF_ORDER = bytes((keys.EXTRA_OUT_OF_ORDER,))
_DEPENDENCY = bytes((execution_pb2.EXECUTION_CAUSE_DEPENDENCY,))


def spawn(
    context: ApplyContext,
    packed_job: bytes,
    job_row: bytes,
    scheduled_for_ms: int,
    cause: int,
    *,
    profile: bytes | None = None,
) -> tuple[bytes, bytes]:
    """Creates a PENDING execution of the job. Returns the execution's key and the job's updated row.

    `cause` is a value of raftsched.v1.ExecutionCause. `profile` is the key of a profile to use instead of the job's.
    """
    context.state.executions += 1
    execution = context.state.executions
    execution_key = keys.pack_id(execution)
    profile = job_row[rows.JOB_PROFILE] if profile is None else profile
    head = (
        packed_job
        + job_row[rows.JOB_LAST_EXECUTION]
        + keys.pack_id(scheduled_for_ms)
        + bytes((cause,))
        + job_row[rows.JOB_PAYLOAD_BYTES]
        + profile
        + keys.pack_id(context.now_ms)
    )
    context.executions.add(execution_key, head + _UNLEASED)
    if not cause and ran_ahead.has_run(context, packed_job, scheduled_for_ms):
        # The tick entered the overlap queue while the clock was ahead, and the clock has been rewound since.
        # ran_ahead.py has flagged the tick as fired, and must now index its execution.
        ran_ahead.note(context, packed_job, scheduled_for_ms, execution_key)
    job_row = rows.changed_job(job_row, last_execution=execution_key)
    job_table.put(context.writer, packed_job, job_row)
    context.ready.add_each({execution: context.catalog.profile(profile)})
    return execution_key, job_row


def spawn_downstreams(context: ApplyContext, met: Sequence[tuple[bytes, bytes, int]]) -> Iterable[tuple[bytes, int]]:
    """Creates an execution for each job whose dependencies are met, and returns (packed job id, execution id) pairs.

    `met` has each job's packed id, row and tick. The tick is 0 for a one-off.
    """
    if not met:
        return ()
    now, first, join = keys.pack_id(context.now_ms), context.state.executions + 1, b"".join
    packed_jobs: list[bytes] = []
    job_rows, execution_rows, index_keys = [], [], []
    for profile, alike in grouped([job_row[rows.JOB_PROFILE] for _, job_row, _ in met], met):
        execution_keys = id_columns.pack_id_range(first + len(packed_jobs), len(alike))
        for execution_key, (packed_job, job_row, tick_ms) in zip(execution_keys, alike, strict=True):
            if tick_ms:
                time = keys.pack_id(tick_ms)
                job_rows.append(rows.changed_job(job_row, last_execution=execution_key))
            else:
                time = now
                job_rows.append(join((_JOB_FIRED, execution_key, now, job_row[rows.JOB_AFTER_SCHEDULED_FOR])))
            packed_jobs.append(packed_job)
            previous, payload_bytes = job_row[rows.JOB_LAST_EXECUTION], job_row[rows.JOB_PAYLOAD_BYTES]
            execution_rows.append(
                join((packed_job, previous, time, _DEPENDENCY, payload_bytes, profile, now, _UNLEASED))
            )
            index_keys.append(join((packed_job, _OUT_OF_ORDER, time, execution_key)))
    context.state.executions += len(met)
    batch = ExecutionBatch.of_rows(id_columns.pack_id_range(first, len(met)), execution_rows)
    context.executions.append(batch)
    job_table.put_heads(context.writer, packed_jobs, job_rows)
    context.writer.put_same(context.tables.extras, index_keys, b"")
    context.ready.add(batch.ids, batch["profile"])
    return zip(packed_jobs, range(first, first + len(met)), strict=True)
