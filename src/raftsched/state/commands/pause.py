"""Applies PauseJob and ResumeJob, and pauses jobs automatically after repeated failures.

A paused job fires nothing, and its overlap queue (occurrences that wait for the previous run to finish) starts nothing.
After a resume, the job's catch-up policy decides which of the missed ticks run. A named schedule runs none of them,
unless it has asked for that. But ResumeJob runs a missed single date, which no later tick would replace.

A job's predecessors are the jobs that it replaced under the same name. They may still have runs left, so a pause
extends to them. `pause_job`, which pauses one job, is in rules/stopping/pausing.py.
"""

from operator import attrgetter

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import JobStateForbids
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import schedules
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.results import JobChanged
from raftsched.state.rules.dependencies import workflows
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.jobs import completed_pause, operation_queue
from raftsched.state.rules.jobs import lookup as job_lookup
from raftsched.state.rules.occurrences import catch_up, dormant_runs, outages, overlap
from raftsched.state.rules.replacement import retired
from raftsched.state.rules.stopping import pausing, schedule_end
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table, predecessors, schedule_records
from raftsched.store.jobs.dependency_rows import Work, WorkKind
from raftsched.v1 import event_pb2, job_pb2

_OVER = (rows.JOB_CANCELLED, rows.JOB_COMPLETED)


def apply_pause_job(context: ApplyContext, command: command_pb2.PauseJob) -> JobChanged:
    """Pauses a job like `pause_job`. For a workflow step, also pauses that step in the workflow's predecessors."""
    changed = pausing.pause_job(context, command)
    for packed_job, job_row in _predecessor_steps(context, command.job):
        if pausing.is_pausable(job_row):
            pausing.set_paused(context, packed_job, job_row, command.note)
    return changed


def apply_resume_job(context: ApplyContext, command: command_pb2.ResumeJob) -> JobChanged:
    """Resumes a job like `resume_job`. For a workflow step, also resumes that step in the workflow's predecessors."""
    changed = resume_job(context, command)
    for packed_job, job_row in _predecessor_steps(context, command.job):
        if job_row[rows.JOB_STATE] == rows.JOB_BLOCKED_PAUSED:
            resume_job(context, command_pb2.ResumeJob(job=keys.unpack_id(packed_job)))
    return changed


def _predecessor_steps(context: ApplyContext, job: int) -> list[tuple[bytes, bytes]]:
    return job_table.get_many(context.writer, [*map(keys.pack_id, predecessors.of_step(context.writer, job))])


def _release_replaced(context: ApplyContext, packed_job: bytes) -> None:
    for earlier, _ in pausing.paused_predecessors(context, packed_job):
        overlap.resume_completed(context, earlier)


def resume_job(context: ApplyContext, command: command_pb2.ResumeJob, *, skips_date_until_ms: int = -1) -> JobChanged:
    """Resumes a paused job. The next Fire command decides which missed occurrences run.

    A named schedule that `skips_missed_ticks` skips a single date only if it is no later than `skips_date_until_ms`.

    Does nothing for a job that is not paused and can still run. Raises JobNotFound, or JobStateForbids if the job will
    not run again, for example because it is cancelled or has been replaced.
    """
    packed_job, job_row = job_lookup.find(context, command.job)
    if job_row[rows.JOB_STATE] not in rows.PAUSED_STATES:
        if completed_pause.is_paused(context, packed_job):
            _release_replaced(context, packed_job)
            overlap.resume_completed(context, packed_job)
        elif _is_over(context, job_row):
            raise JobStateForbids("the job will not run again, so it cannot be resumed", job=str(command.job))
        return JobChanged(command.job)
    if job_row[rows.JOB_STATE] == rows.JOB_PAUSED or not workflows.workflow_of(context, packed_job):
        # A replaced or pruned job cannot be resumed. The exception is a dependent step of a workflow, which may have to
        # finish runs that are in progress.
        retired.refuse_new_work(context, packed_job)
    context.feed.job(event_pb2.EVENT_TYPE_JOB_RESUMED, packed_job, job_row)
    _release_replaced(context, packed_job)
    dormant_runs.release(context, packed_job)
    if job_row[rows.JOB_STATE] == rows.JOB_BLOCKED_PAUSED:
        _resume_dependent(context, packed_job, job_row)
        return JobChanged(command.job)
    is_one_off = job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE
    keeps_date = is_one_off and rows.number_at(job_row, rows.JOB_SCHEDULED_FOR) > skips_date_until_ms
    if not keeps_date and skips_missed_ticks(context, packed_job, job_row):
        job_row = schedule_end.pass_missed_ticks(context, packed_job, job_row)
        if job_row[rows.JOB_STATE] == rows.JOB_COMPLETED:
            return JobChanged(command.job)
    _record_resumption(context, packed_job, job_row)
    outages.pin_now(context, packed_job, job_row)
    awaiting_key = keys.awaiting_ticks(keys.unpack_small_id(job_row[rows.JOB_SCHEDULE]), command.job)
    if context.writer.get(context.tables.awaiting_ticks, awaiting_key) is not None:
        job_table.put(context.writer, packed_job, rows.changed_job(job_row, state=rows.JOB_AWAITING_TICKS))
        schedules.request_stamping(context, context.catalog.schedule(job_row[rows.JOB_SCHEDULE]))
    else:
        job_row = rows.changed_job(job_row, state=rows.JOB_WAITING)
        job_table.put(context.writer, packed_job, job_row)
        due_entry.put(context, packed_job, job_row)
    context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_FAILURES_IN_A_ROW))
    # Occurrences in the overlap queue could not start during the pause, so the first may be able to start now.
    overlap.start_next_queued(context, packed_job)
    return JobChanged(command.job)


def skips_missed_ticks(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the job is a named schedule that has not asked to catch up after a pause."""
    profile, name = context.catalog.profile(job_row[rows.JOB_PROFILE]).message, rows.job_name(job_row)
    return (
        profile.catch_up != job_pb2.CATCH_UP_POLICY_ALL
        and schedule_records.is_saved_by_name(context.writer, packed_job, profile.namespace, name)
        and not schedule_records.stored_or_implied(context.writer, packed_job, name, profile).catches_up
    )


def _resume_dependent(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Resumes a dependent job. If its dependency rule is already met, it starts in this entry or soon after."""
    job_table.put(context.writer, packed_job, rows.changed_job(job_row, state=rows.JOB_BLOCKED))
    for kind in (keys.EXTRA_PAUSE, keys.EXTRA_FAILURES_IN_A_ROW):
        context.writer.delete(context.tables.extras, keys.extra(packed_job, kind))
    overlap.start_next_queued(context, packed_job)
    context.graph.add(Work(WorkKind.EVALUATE, keys.unpack_id(packed_job)))
    operation_queue.wake_retirement(context, packed_job)


def _is_over(context: ApplyContext, job_row: bytes) -> bool:
    if job_row[rows.JOB_STATE] != rows.JOB_FIRED:
        return job_row[rows.JOB_STATE] in _OVER
    execution_row = context.executions.get(job_row[rows.JOB_LAST_EXECUTION])
    return execution_row is None or execution_row[rows.EXECUTION_STATUS] in IS_TERMINAL


def pause_on_failures(context: ApplyContext, ended: EndedExecutions, status: ExecutionState) -> None:
    """Counts consecutive dead letters for jobs with `pause_after_failures`, and pauses a job that reaches its limit.

    Called whenever executions finish. A success resets the count.
    """
    if status == ExecutionState.CANCELLED:
        return
    if not any(map(attrgetter("pause_after_failures"), ended.traits)):
        return
    asking = {key for key in ended.profiles if context.catalog.profile(key).pause_after_failures}
    for _, execution_row in ended.items:
        if execution_row[rows.EXECUTION_PROFILE] in asking:
            _count_failure(context, execution_row[rows.EXECUTION_JOB], status)


def _count_failure(context: ApplyContext, packed_job: bytes, status: ExecutionState) -> None:
    counted = keys.extra(packed_job, keys.EXTRA_FAILURES_IN_A_ROW)
    if status == ExecutionState.SUCCEEDED:
        context.writer.delete(context.tables.extras, counted)
        return
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None:
        # The job was deleted while this execution, far back in its history, was still running.
        return
    before = context.writer.get(context.tables.extras, counted)
    failures = 1 + (keys.unpack_small_id(before) if before is not None else 0)
    context.writer.put(context.tables.extras, counted, keys.pack_small_id(failures))
    # The job's current settings apply, not those that the execution was fired with.
    allowed = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.pause_after_failures
    if not allowed or failures < allowed:
        return
    if not pausing.is_pausable(job_row) and not pausing.has_queued_occurrences(context, packed_job, job_row):
        return
    if job_row[rows.JOB_STATE] != rows.JOB_WAITING or due_entry.is_indexed(context, packed_job, job_row):
        pausing.set_paused(context, packed_job, job_row, f"{failures} executions in a row became dead letters")


def _record_resumption(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Stores the pause's start and end if the job's next tick has passed, and otherwise deletes the pause's record.

    The catch-up policy needs these times to recognise the ticks that were missed because of the pause.
    """
    extra = keys.extra(packed_job, keys.EXTRA_PAUSE)
    early_ms = context.catalog.profile(job_row[rows.JOB_PROFILE]).early_by(keys.unpack_id(packed_job))
    if keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]) > context.now_ms + early_ms:
        context.writer.delete(context.tables.extras, extra)
        catch_up.caught_up(context, packed_job, job_row)
        return
    paused_ms = rows.PAUSE.unpack_from(context.writer.get_all(context.tables.extras, [extra])[0])[0]
    context.writer.put(context.tables.extras, extra, rows.PAUSE.pack(paused_ms, context.now_ms))
