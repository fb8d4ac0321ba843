"""Reads and writes the rows of a dependent job and its instances, in the `waits` table.

An instance is the job's occurrence for one tick of its upstreams, and is identified by that scheduled time.

kept_instances.py bounds the number of a job's instances by dropping the oldest. For that it keeps two lists of old
instances per job. ASIDE lists the unstarted instances that are exempt from the bound because they may still run. LATE
lists instances that count towards the bound, but are older than the point that the dropping has reached.
"""

from dataclasses import dataclass
from itertools import islice

from raftsched.model.dag import Rule
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.occurrences import skipped
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.jobs.dependency_rows import Ended, Instance, Place, Wait, Work, WorkKind
from raftsched.v1 import execution_pb2

UPSTREAM = execution_pb2.SKIP_REASON_UPSTREAM
FINAL_STATES = (ExecutionState.SUCCEEDED, ExecutionState.CANCELLED)


@dataclass(slots=True)
class DependentJob:
    """A dependent job's packed id, its current row, and its Wait row, which has its rule and its upstreams."""

    packed_job: bytes
    job_row: bytes
    wait: Wait

    @property
    def is_error_step(self) -> bool:
        return self.wait.rule == Rule.ANY_FAILED


def load(context: ApplyContext, packed_job: bytes) -> DependentJob | None:
    """Returns the dependent job, or None if it is deleted or cancelled, or has no upstreams."""
    value = context.writer.get(context.tables.waits, packed_job)
    job_row = job_table.get(context.writer, packed_job)
    if value is None or job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return None
    return DependentJob(packed_job, job_row, Wait.unpack(value))


def counts_of(context: ApplyContext, job: DependentJob, instance: bytes) -> Instance:
    """Returns the instance's row, or an empty Instance if there is none. `instance` is the packed scheduled time."""
    value = context.writer.get(context.tables.waits, job.packed_job + instance)
    return Instance.unpack(value) if value is not None else Instance()


def save(context: ApplyContext, job: DependentJob, instance_ms: int, state: Instance) -> None:
    """Writes the instance's row, and updates its entry in the job's ASIDE or LATE list."""
    context.writer.put(context.tables.waits, job.packed_job + keys.pack_id(instance_ms), state.pack())
    expiry.wake(context, keys.unpack_id(job.packed_job), instance_ms)
    if state.place:
        unlist(context, job, instance_ms)
        if state.place == Place.LATE or state.is_unstarted:
            key = keys.instance_list(job.packed_job, state.place) + keys.pack_id(instance_ms)
            context.writer.put(context.tables.waits, key, b"")


def unlist(context: ApplyContext, job: DependentJob, instance_ms: int) -> None:
    for place in (Place.ASIDE, Place.LATE):
        key = keys.instance_list(job.packed_job, place) + keys.pack_id(instance_ms)
        context.writer.delete(context.tables.waits, key)


def listed_times_ms(context: ApplyContext, packed_job: bytes, place: Place, limit: int | None = None) -> list[int]:
    """Returns the scheduled times in the job's ASIDE or LATE list, oldest first."""
    found = with_prefix(context.writer, context.tables.waits, keys.instance_list(packed_job, place))
    return [keys.unpack_id(key[-keys.ID_BYTES :]) for key, _ in islice(found, limit)]


def kept_times_ms(
    context: ApplyContext, packed_job: bytes, limit: int | None = None, after_ms: int = 0, until_ms: int = keys.MAX_MS
) -> list[int]:
    """Returns the scheduled times of the job's stored instances after `after_ms` and up to `until_ms`, oldest first."""
    found: list[int] = []
    cursor = context.writer.cursor(context.tables.waits)
    following = packed_job + keys.pack_id(after_ms + 1)
    while (limit is None or len(found) < limit) and cursor.set_range(following):
        key = cursor.key()
        if not key.startswith(packed_job) or keys.unpack_id(key[keys.WAIT_INSTANCE]) > until_ms:
            break
        found.append(keys.unpack_id(key[keys.WAIT_INSTANCE]))
        following = packed_job + keys.pack_id(found[-1] + 1)
    return found


def propagate(context: ApplyContext, job: DependentJob, instance_ms: int, ended: Ended, opens_ms: int) -> None:
    """Queues a notification to the job's downstreams, if it has any, that an instance has ended without an execution.

    `opens_ms` is the time at which the tick fired, or 0 if the notification must not create an instance downstream.
    """
    if context.writer.get(context.tables.edges, keys.edges_of(job.packed_job)) is not None:
        job_id = keys.unpack_id(job.packed_job)
        context.graph.add(Work(WorkKind.NOTIFY, job_id, instance_ms, ended=ended, opens_ms=opens_ms))


def record_skipped(context: ApplyContext, job: DependentJob, instance_ms: int, reason: int = UPSTREAM) -> bool:
    """Records the instance's occurrence as skipped. Returns False if it was already recorded."""
    key = job.packed_job + keys.pack_id(instance_ms)
    if context.writer.get(context.tables.skipped, key) is not None:
        return False
    if reason == UPSTREAM and job.is_error_step:
        reason = execution_pb2.SKIP_REASON_NOT_NEEDED
    context.writer.put(context.tables.skipped, key, rows.SkippedRow(reason, 1, instance_ms).pack())
    expiry.on_range_skipped(context, job.packed_job, instance_ms)
    if counts_of(context, job, keys.pack_id(instance_ms)).revived:
        # The instance is *revived*: it was recorded as skipped before, until an upstream's replay succeeded. The
        # metrics counted the skip then, so only the event is emitted now.
        context.feed.skipped(job.packed_job, reason)
    else:
        skipped.announce(context, job.packed_job, reason)
    return True


def remove_skip_record(context: ApplyContext, job: DependentJob, instance_ms: int) -> None:
    key = job.packed_job + keys.pack_id(instance_ms)
    value = context.writer.get(context.tables.skipped, key)
    if value is not None and rows.SkippedRow.unpack(value).reason == UPSTREAM:
        context.writer.delete(context.tables.skipped, key)


def is_finished(context: ApplyContext, execution: int) -> bool:
    execution_row = context.executions.get(keys.pack_id(execution))
    return execution_row is None or execution_row[rows.EXECUTION_STATUS] in (*FINAL_STATES, ExecutionState.DEAD_LETTER)
