"""Finds out whether a dependent job, or a job that it has replaced, has already run a tick that has no instance.

kept_instances.py asks before it creates an instance for an old tick. store/jobs/lineage.py defines the terms.
"""

from enum import IntEnum

from raftsched.model import levels
from raftsched.model.dag import Rule
from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies.instance_rows import DependentJob
from raftsched.state.rules.occurrences import overlap_queue
from raftsched.state.rules.occurrences.processed_ticks import last_processed_ms
from raftsched.store import keys, rows
from raftsched.store.cursors import rows_beyond
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table, lineage
from raftsched.v1 import execution_pb2

# The most executions of a predecessor with its own schedule that are searched. Earlier ticks count as forgotten.
_MAX_EXECUTIONS = 100


class Past(IntEnum):
    """What is known about a tick. Among several jobs, the highest value holds."""

    NOT_RUN = 0
    FORGOTTEN = 1
    FORGOTTEN_BY_PREDECESSOR = 2
    RUN = 3


def of_tick(context: ApplyContext, job: DependentJob, tick_ms: int) -> Past:
    if _is_indexed(context, job.packed_job, tick_ms):
        return Past.RUN
    if context.level < levels.REMEMBERED_TICKS:
        return Past.NOT_RUN
    # Under ALL_SUCCESS, every upstream has finished a tick that the job has run, so none reports that tick again.
    may_repeat = job.wait.rule != Rule.ALL_SUCCESS
    is_forgotten = may_repeat and tick_ms <= lineage.forgotten_until_ms(context.writer, job.packed_job)
    earlier = [_in_predecessor(context, one, tick_ms) for one in lineage.of_job(context.writer, job.packed_job)]
    return max([Past.FORGOTTEN if is_forgotten else Past.NOT_RUN, *earlier])


def latest_inherited_ms(context: ApplyContext, packed_job: bytes) -> int:
    """Returns a time after which the job's predecessors have run no tick; 0 if they have run none."""
    latest_ms = 0
    for one in lineage.of_job(context.writer, packed_job):
        latest_ms = max(latest_ms, one.forgotten_ms, _latest_indexed_ms(context, one.packed_job))
        if one.job_row and one.job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
            latest_ms = max(latest_ms, one.replaced_ms, last_processed_ms(context, one.packed_job, one.job_row))
    return latest_ms


def on_executions_removed(context: ApplyContext, gone: ExecutionBatch) -> None:
    """Records, for recurring dependent jobs, the latest tick whose execution retention has removed."""
    if not context.graph.has_edges or context.level < levels.REMEMBERED_TICKS:
        return
    started = gone.where(gone.causes & rows.CAUSE_BITS == execution_pb2.EXECUTION_CAUSE_DEPENDENCY)
    latest_ms = dict(sorted(zip(started.packed_jobs(), started["scheduled_for_ms"].tolist(), strict=True)))
    # Only a recurring job has a Kept row.
    kept = context.writer.get_many(context.tables.waits, [packed_job + keys.LAST_ID for packed_job in latest_ms])
    for packed_job, _ in job_table.get_many(context.writer, [key[: keys.ID_BYTES] for key, _ in kept]):
        lineage.forget_until(context.writer, packed_job, latest_ms[packed_job])


def _in_predecessor(context: ApplyContext, one: lineage.Predecessor, tick_ms: int) -> Past:
    otherwise = Past.FORGOTTEN_BY_PREDECESSOR if tick_ms <= one.forgotten_ms else Past.NOT_RUN
    if one.job_row is None:
        return otherwise
    if _is_indexed(context, one.packed_job, tick_ms):
        return Past.RUN
    if one.job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE:
        return otherwise
    if any(queued.scheduled_for_ms == tick_ms for queued in overlap_queue.of_job(context, one.packed_job)):
        return Past.RUN
    return max(otherwise, _in_history(context, one.job_row[rows.JOB_LAST_EXECUTION], tick_ms))


def _in_history(context: ApplyContext, execution_key: bytes, tick_ms: int) -> Past:
    """Searches the executions that a job's own schedule has fired. They are in the order of their ticks."""
    for _ in range(_MAX_EXECUTIONS):
        if execution_key == keys.NO_EXECUTION:
            return Past.NOT_RUN
        if (execution_row := context.executions.get(execution_key)) is None:
            break
        time_ms = rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)
        if not rows.cause_of(execution_row) and time_ms <= tick_ms:
            return Past.RUN if time_ms == tick_ms else Past.NOT_RUN
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    return Past.FORGOTTEN_BY_PREDECESSOR


def _is_indexed(context: ApplyContext, packed_job: bytes, tick_ms: int) -> bool:
    """Whether the job has an execution for this time that its own schedule has not fired."""
    prefix = keys.extra_out_of_order(packed_job, tick_ms, b"")
    cursor = context.writer.cursor(context.tables.extras)
    return bool(cursor.set_range(prefix)) and cursor.key().startswith(prefix)


def _latest_indexed_ms(context: ApplyContext, packed_job: bytes) -> int:
    prefix, cursor = keys.extra(packed_job, keys.EXTRA_OUT_OF_ORDER), context.writer.cursor(context.tables.extras)
    key, _ = next(rows_beyond(cursor, prefix + keys.LAST_ID, backwards=True), (b"", b""))
    return keys.unpack_id(key[len(prefix) : len(prefix) + keys.ID_BYTES]) if key.startswith(prefix) else 0
