"""Keeps the stored standings of recurring jobs up to date, by the rules in state/memory/standings.py.

The executions from before the rise to STORED_STANDINGS are *unjudged*. Reclaim scans them in slices, and derives a
standing for each job that has an unsuccessful one. Until that scan has ended, readers derive the missing standings too.
"""

from collections import defaultdict
from collections.abc import Iterator

from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory import standings
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_heads, job_table, standing_rows
from raftsched.store.jobs.dependency_rows import is_recurring
from raftsched.store.meta.meta_keys import META_UNJUDGED

# The most executions that are read to find a later tick than that of a failed repeat.
_MAX_LINKS_OF_REPEAT = 16
# One slice of the scan covers this many executions, and ends early once it has read as many from histories.
SCANNED_AT_ONCE = 5_000


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, status: ExecutionState) -> None:
    writer, batch = context.writer, ended.batch
    if status != ExecutionState.SUCCEEDED:
        on_unsuccessful(context, batch)
    elif standing_rows.any_exists(writer) and (jobs := standing_rows.jobs_among(writer, batch["job"].tolist())):
        for execution_key, execution_row in batch.where(arrays.is_among(batch["job"], arrays.ints(jobs))).items():
            standing = standing_rows.get(writer, packed_job := execution_row[rows.EXECUTION_JOB])
            standing_rows.put(
                writer, packed_job, standings.after(standing, keys.unpack_id(execution_key), execution_row)
            )


def on_unsuccessful(context: ApplyContext, batch: ExecutionBatch, *, will_retry: bool = False) -> None:
    """Call after writing executions that have failed an attempt or were cancelled."""
    if context.level < levels.STORED_STANDINGS:
        return
    for execution, execution_row, job_row in _of_recurring_jobs(context, batch, skips_latest=will_retry):
        standing = standing_rows.get(context.writer, packed_job := execution_row[rows.EXECUTION_JOB])
        if standing or not (standings.is_repeat(execution_row) and _is_outdated(context, job_row, execution_row)):
            standing_rows.put(context.writer, packed_job, standings.after(standing, execution, execution_row))


def on_replaced(context: ApplyContext, execution_row: bytes) -> None:
    """Call after the overlap policy has cancelled this execution."""
    if standing := standing_rows.get(context.writer, packed_job := execution_row[rows.EXECUTION_JOB]):
        standing_rows.put(context.writer, packed_job, standings.after_replacement(standing, execution_row))


def _of_recurring_jobs(
    context: ApplyContext, batch: ExecutionBatch, *, skips_latest: bool = False
) -> Iterator[tuple[int, bytes, bytes]]:
    """Yields the id, the row and the job's row of each execution whose job recurs.

    `skips_latest` leaves out the latest execution of each job, unless it is a repeat.
    """
    writer = context.writer
    heads = job_heads.read(writer, batch["job"])
    may_recur = heads["schedule"] != 0
    if writer.has_rows(context.tables.waits):
        may_recur |= heads["state"] != rows.JOB_FIRED
    if skips_latest:
        may_recur &= (heads["last_execution"] != batch.ids) | standings.are_repeats(batch)
    for at in may_recur.nonzero()[0].tolist():
        packed_job = (execution_row := batch.row(at))[rows.EXECUTION_JOB]
        if (job_row := job_table.get(writer, packed_job)) and is_recurring(writer, packed_job, job_row):
            yield batch.ids.item(at), execution_row, job_row


def _is_outdated(context: ApplyContext, job_row: bytes, repeat_row: bytes) -> bool:
    """Whether a later tick than the repeat's has succeeded, in a job without a standing.

    Such a job's latest run, if any, was a success. If that is removed or too far back, it is taken to be later.
    """
    execution_key = job_row[rows.JOB_LAST_EXECUTION]
    for _ in range(_MAX_LINKS_OF_REPEAT):
        if (execution_row := context.executions.get(execution_key)) is None:
            break
        if standings.has_succeeded(execution_row):
            is_later = standings.tick_ms_of(execution_row) > standings.tick_ms_of(repeat_row)
            if is_later or not standings.is_repeat(execution_row):
                return is_later
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    return execution_key != keys.NO_EXECUTION


def begin_level(context: ApplyContext) -> None:
    _save_unjudged(context, 1, context.state.executions)


def has_unjudged(context: ApplyContext) -> bool:
    return context.writer.has_rows(context.tables.meta, META_UNJUDGED)


def judge_some(context: ApplyContext) -> None:
    """Scans the next slice of the unjudged executions, if there are any."""
    if not has_unjudged(context):
        return
    writer, executions = context.writer, context.executions
    first, last = keys.unpack_pair(writer.get_all(context.tables.meta, [META_UNJUDGED])[0])
    ids = executions.ids_from(first, SCANNED_AT_ONCE)
    following = ids.item(-1) + 1 if len(ids) == SCANNED_AT_ONCE else last + 1
    unsuccessful: defaultdict[tuple[bytes, bytes], list[standings.Run]] = defaultdict(list)
    if len(ids) and len(ids := ids[executions.statuses(ids) != ExecutionState.SUCCEEDED]):
        for execution, execution_row, job_row in _of_recurring_jobs(context, executions.read(ids)):
            if standings.is_unsuccessful(execution_row):
                unsuccessful[execution_row[rows.EXECUTION_JOB], job_row].append((execution, execution_row))
    links = 0
    for (packed_job, job_row), known in unsuccessful.items():
        if links >= SCANNED_AT_ONCE:
            following = known[0][0]
            break
        if standing_rows.get(writer, packed_job) is None:
            links += len(latest := standings.latest_runs(writer, packed_job, job_row))
            standing_rows.put(writer, packed_job, standings.derive(writer, latest, known))
    _save_unjudged(context, following, last)


def _save_unjudged(context: ApplyContext, first: int, last: int) -> None:
    if first <= last:
        context.writer.put(context.tables.meta, META_UNJUDGED, id_columns.pack_ids((first, last)))
    else:
        context.writer.delete(context.tables.meta, META_UNJUDGED)
