"""Advances a backfill, which runs a job's past ticks on request, by one slice each time its timer expires.

The timer is a row of the `deadlines` table, which the leader's periodic Tick command processes. A backfill has two
phases. The first searches the history of the job and of the jobs that it has replaced, and excludes the ticks that
already have an execution. The second fires the remaining ticks one at a time, `interval_ms` apart.
"""

from dataclasses import replace

from raftsched.model import levels
from raftsched.model.limits import JITTER_MAX_MS
from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import workflows
from raftsched.state.rules.firing.backfills import chunks, end, exclude_ticks, exclude_ticks_until
from raftsched.state.rules.jobs import completed_pause
from raftsched.state.rules.occurrences import overlap, predecessor_runs
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, job_table, lineage
from raftsched.store.jobs.backfill_rows import BackfillRow, backfill_key, ticks_key
from raftsched.store.jobs.declarations import get_declaration
from raftsched.v1 import backfill_pb2, execution_pb2

# The number of executions that one search slice reads.
SEARCH_AT_ONCE = 1_000
# The shortest interval at which a backfill that must wait (see `_must_wait`) checks whether it can continue.
WAIT_MS = 1_000
_FIRED_ALL = int(backfill_pb2.BACKFILL_STATE_DONE)
_CANCELLED = int(backfill_pb2.BACKFILL_STATE_CANCELLED)


def advance(context: ApplyContext, deadline: bytes) -> None:
    """Runs one slice of a backfill. `deadline` is the key of its row in the `deadlines` table."""
    number = keys.unpack_deadline(deadline)[2]
    (value,) = context.writer.get_all(context.tables.backfills, [backfill_key(number)])
    backfill = BackfillRow.unpack(value)
    packed_job = keys.pack_id(backfill.job)
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        end(context, number, backfill, _CANCELLED)
    elif backfill.search:
        _search(context, number, backfill, packed_job)
    else:
        _fire(context, number, backfill, packed_job, job_row)


def predecessors_of(context: ApplyContext, packed_job: bytes) -> list[bytes]:
    """Returns the replaced jobs whose runs a backfill of this job does not repeat."""
    found = lineage.of_job(context.writer, packed_job) if context.level >= levels.REMEMBERED_TICKS else ()
    return [one.packed_job for one in found if one.job_row]


def search_predecessor(context: ApplyContext, number: int, backfill: BackfillRow, packed_job: bytes) -> BackfillRow:
    """Moves a search that has passed all executions of `packed_job` to those of its predecessor, if there are any."""
    if context.level < levels.REMEMBERED_TICKS:
        return backfill
    execution, replaced_ms, forgotten_ms = lineage.earlier_history(context.writer, packed_job)
    passed_over = backfill.passed_over + (exclude_ticks_until(context, number, forgotten_ms) if forgotten_ms else 0)
    return replace(backfill, search=execution, searched_ms=replaced_ms or backfill.searched_ms, passed_over=passed_over)


def _search(context: ApplyContext, number: int, backfill: BackfillRow, packed_job: bytes) -> None:
    """Reads part of the job's history, newest first, and excludes the ticks that have an execution.

    The search ends at the first execution that fired more than JITTER_MAX_MS before the start of the backfill's range.
    Jitter cannot fire a tick earlier than that, so no older execution belongs to the range.
    """
    ran: set[int] = set()
    execution, searched_ms, passed = backfill.search, backfill.searched_ms, 0
    jobs, searched_job = {packed_job, *predecessors_of(context, packed_job)}, None
    for _ in range(SEARCH_AT_ONCE):
        execution_row = context.executions.get(keys.pack_id(execution))
        if execution_row is None or execution_row[rows.EXECUTION_JOB] not in jobs:
            # Retention has deleted the older executions. No tick may run twice, so every tick that was due when the
            # oldest remaining execution fired is assumed to have run.
            early_ms = context.catalog.profile(keys.pack_small_id(backfill.profile)).early_by(backfill.job)
            passed += exclude_ticks_until(context, number, searched_ms + early_ms)
            execution = 0
            break
        searched_ms = keys.unpack_id(execution_row[rows.EXECUTION_FIRED_MS])
        ran.add(keys.unpack_id(execution_row[rows.EXECUTION_SCHEDULED_FOR]))
        if searched_ms + JITTER_MAX_MS < backfill.start_ms:
            execution = 0
            break
        if not (execution := keys.unpack_id(execution_row[rows.EXECUTION_PREVIOUS])):
            searched_job = execution_row[rows.EXECUTION_JOB]
            break
    # These reads cost as much as writes, so they count against the limit on one command's work; see row_budget.py.
    context.writer.written_rows += len(ran)
    passed += exclude_ticks(context, number, ran)
    backfill = replace(backfill, search=execution, searched_ms=searched_ms, passed_over=backfill.passed_over + passed)
    if searched_job:
        backfill = search_predecessor(context, number, backfill, searched_job)
    _schedule_slice(context, number, backfill, context.now_ms)


def _fire(context: ApplyContext, number: int, backfill: BackfillRow, packed_job: bytes, job_row: bytes) -> None:
    found = chunks(context, number, 1)
    if not found:
        end(context, number, backfill, _FIRED_ALL)
        return
    if _must_wait(context, packed_job, job_row):
        _schedule_slice(context, number, backfill, context.now_ms + max(backfill.interval_ms, WAIT_MS))
        return
    key, column = found[0]
    tick_ms = keys.unpack_id(column[: keys.ID_BYTES])
    rest = column[keys.ID_BYTES :]
    context.writer.delete(context.tables.backfills, key)
    if rest:
        context.writer.put(context.tables.backfills, ticks_key(number, keys.unpack_id(rest[: keys.ID_BYTES])), rest)
    cause = execution_pb2.EXECUTION_CAUSE_BACKFILL
    overlap.start(context, packed_job, job_row, tick_ms, cause, profile=keys.pack_small_id(backfill.profile))
    backfill = replace(backfill, fired=backfill.fired + 1)
    if rest or chunks(context, number, 1):
        _schedule_slice(context, number, backfill, context.now_ms + backfill.interval_ms)
    else:
        end(context, number, backfill, _FIRED_ALL)


def _must_wait(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the backfill must not fire now.

    It waits while the job is paused. It also waits while the overlap policy of the job, or of the job that has replaced
    it, would skip or queue the occurrence, or cancel another execution for it.
    """
    jobs = [(packed_job, job_row), *predecessor_runs.current_successors(context, packed_job)]
    return _is_paused(context, packed_job, job_row) or any(overlap.would_interfere(context, *one) for one in jobs)


def _is_paused(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the job is paused.

    A COMPLETED job also counts as paused while its workflow or the job that has replaced it is paused, even if that
    pause began before the job completed. If the workflow has been replaced, the workflow that now has its name is
    checked instead.
    """
    writer = context.writer
    if job_row[rows.JOB_STATE] != rows.JOB_COMPLETED:
        return job_row[rows.JOB_STATE] == rows.JOB_PAUSED
    if completed_pause.is_paused(context, packed_job):
        return True
    if any(
        row[rows.JOB_STATE] in rows.PAUSED_STATES for _, row in predecessor_runs.current_successors(context, packed_job)
    ):
        return True
    workflow = workflows.workflow_of(context, packed_job)
    named = get_declaration(writer, declared_keys.workflow_name(workflow))
    declared = get_declaration(writer, declared_keys.key_of(named)) if named is not None else None
    return workflows.has_only_paused_steps(context, declared.id if declared is not None else workflow)


def _schedule_slice(context: ApplyContext, number: int, backfill: BackfillRow, next_ms: int) -> None:
    """Writes the backfill's row, and schedules its next slice for `next_ms`."""
    context.writer.delete(context.tables.deadlines, keys.deadline(keys.BACKFILL, backfill.next_ms, number))
    context.writer.put(context.tables.deadlines, keys.deadline(keys.BACKFILL, next_ms, number), b"")
    context.writer.put(context.tables.backfills, backfill_key(number), replace(backfill, next_ms=next_ms).pack())
