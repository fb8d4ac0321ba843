"""Converts stored jobs, executions and occurrences to the protobuf messages of the public API.

All services use these functions to build their responses. Stored times are milliseconds since the epoch. A *profile* is
the stored set of settings that similar jobs share.
"""

from functools import lru_cache
from typing import cast

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.inputs.setting_table import read_from_table
from raftsched.internal.v1 import command_pb2
from raftsched.model.failure_groups import error_line
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.recurrence import start_of
from raftsched.model.schedule_words import expression_words
from raftsched.model.sleeps import is_sleep
from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.profiles import retry_policy
from raftsched.state.queries.executions import ExecutionRecord, SkippedRecord
from raftsched.state.queries.jobs import JobRecord, ListedJob, WholeJob
from raftsched.state.queries.occurrences import OccurrenceRecord
from raftsched.state.queries.search.progress import Found
from raftsched.state.queries.workflows import NodeRecord
from raftsched.store import id_columns, rows
from raftsched.store.executions import attempt_rows, families
from raftsched.store.executions.note_rows import ProgressRow
from raftsched.store.jobs import profile_rows
from raftsched.store.jobs.step_names import StepName
from raftsched.v1 import execution_pb2, job_pb2, workflow_pb2

_WAITS_TO_RUN_AGAIN = (ExecutionState.FAILED, ExecutionState.SNOOZED)
_NO_STEP = StepName(0, "", "")


def timestamp(time_ms: int) -> Timestamp:
    """Converts milliseconds since the epoch to a Timestamp."""
    seconds, ms = divmod(time_ms, 1000)
    return Timestamp(seconds=seconds, nanos=ms * 1_000_000)


def optional_timestamp(time_ms: int | None) -> Timestamp | None:
    """Like `timestamp`, but returns None for None and for 0, which stored rows use for "not set"."""
    return timestamp(time_ms) if time_ms else None


def _time_field(time_ms: int) -> dict[str, int]:
    """Like `timestamp`, as an argument of a message's constructor, which takes a dict three times as fast."""
    return {"seconds": time_ms // 1000, "nanos": time_ms % 1000 * 1_000_000}


def _set_time(field: Timestamp, time_ms: int) -> None:
    field.seconds, field.nanos = time_ms // 1000, time_ms % 1000 * 1_000_000


def _optional_time_field(time_ms: int) -> dict[str, int] | None:
    return _time_field(time_ms) if time_ms else None


def duration(length_ms: int) -> Duration:
    seconds, ms = divmod(length_ms, 1000)
    return Duration(seconds=seconds, nanos=ms * 1_000_000)


def optional_duration(length_ms: int) -> Duration | None:
    return duration(length_ms) if length_ms else None


def _jitter_mode(profile: command_pb2.Profile) -> job_pb2.JitterMode:
    if not profile.jitter_ms:
        return job_pb2.JITTER_MODE_UNSPECIFIED
    return job_pb2.JITTER_MODE_AROUND if profile.jitter_around else job_pb2.JITTER_MODE_AFTER


@lru_cache(maxsize=1_024)
def _settings(serialized_profile: bytes) -> bytes:
    """Returns a serialized Job with only the fields that come from a profile's shared settings."""
    profile = command_pb2.Profile.FromString(serialized_profile)
    job = job_pb2.Job(
        namespace=profile.namespace,
        handler=profile.handler,
        content_type=profile.content_type,
        queue=profile.queue,
        jitter_mode=_jitter_mode(profile),
        retry=retry_policy(profile),
        retention=_retention(profile),
        concurrency_limit=profile.concurrency_limit,
        concurrency_rate_per_s=profile.concurrency_rate / 1000,
        at_most_once=profile.at_most_once,
        fifo=profile.fifo,
    )
    read_from_table(job, profile)
    return job.SerializeToString()


def job_message(record: WholeJob) -> job_pb2.Job:
    """Returns the full Job, including output-only fields. Settings that the caller omitted show their defaults."""
    job = listed_job(record)
    job.payload, job.omitted_payload_bytes = record.payload, 0
    return job


def listed_job(record: ListedJob) -> job_pb2.Job:
    """Returns the Job without a large payload, as all responses but GetJob's have it. Any client can receive that."""
    fill_job(job := job_pb2.Job(), record)
    return job


def fill_job(job: job_pb2.Job, record: ListedJob) -> None:
    """Like `listed_job`, into an empty message. That saves copying it into a response."""
    job.MergeFromString(_shared_fields(record))
    _fill_listed(job, record)


def serialized_job(record: ListedJob) -> bytes:
    """Returns the bytes of `listed_job`."""
    _fill_listed(own := job_pb2.Job(), record)
    return _shared_fields(record) + own.SerializeToString()


def job_without_payload(record: JobRecord) -> job_pb2.Job:
    """Like `job_message`, without the payload and the etag."""
    _fill_own_fields(job := job_pb2.Job.FromString(_shared_fields(record)), record)
    return job


def _fill_listed(job: job_pb2.Job, record: ListedJob) -> None:
    _fill_own_fields(job, record)
    job.etag = record.etag
    if record.row.payload_bytes > SMALL_PAYLOAD_MAX_BYTES:
        job.omitted_payload_bytes = record.row.payload_bytes
    else:
        job.payload = record.small_payload


@lru_cache(maxsize=256)
def _progress(state: int, created_ms: int, run_at_ms: int | None, next_run_ms: int | None) -> bytes:
    """Returns a serialized Job with only its state and these times, which jobs that are sent together share."""
    job = job_pb2.Job(state=cast("job_pb2.JobState", state))
    _set_time(job.create_time, created_ms)
    if run_at_ms is not None:
        _set_time(job.run_at, run_at_ms)
    if next_run_ms is not None:
        _set_time(job.next_run_time, next_run_ms)
    return job.SerializeToString()


def _shared_fields(record: JobRecord) -> bytes:
    """Returns a serialized Job with those fields that many jobs have in common."""
    row, settings = record.row, profile_rows.split(record.serialized_profile)[0]
    run_at_ms = row.scheduled_for_ms if record.schedule is None and record.wait is None else None
    next_run_ms = row.scheduled_for_ms if record.waits else None
    return _settings(settings) + _progress(record.state, row.created_ms, run_at_ms, next_run_ms)


def _fill_own_fields(job: job_pb2.Job, record: JobRecord) -> None:
    row, schedule = record.row, record.schedule
    _, tenant, concurrency_key = profile_rows.split(record.serialized_profile)
    job.id, job.tenant = record.id, tenant.decode()
    # Setting a field takes far longer than testing its value.
    if concurrency_key:
        job.concurrency_key = concurrency_key.decode()
    if row.last_execution or record.workflow or record.pause_note:
        job.last_execution_id, job.workflow_id, job.pause_note = row.last_execution, record.workflow, record.pause_note
    if row.name:
        job.name = row.name
    if row.labels:
        job.labels.update(row.labels)
    if row.cancelled_ms:
        _set_time(job.cancel_time, row.cancelled_ms)
    if paused_ms := record.paused_ms or record.completed_paused_ms:
        _set_time(job.pause_time, paused_ms)
    if record.parent:
        job.parent.job_id, job.parent.execution_id = record.parent.job, record.parent.execution
    if record.key:
        job.key, job.sends = record.key, record.sends
    if record.step is not None:
        job.workflow_name, job.step = record.step.workflow_name, record.step.step
    if record.wait is not None:
        job.dependencies.job_ids.extend(id_columns.unpack_ids(record.wait.upstreams))
        job.dependencies.rule = cast("job_pb2.DependencyRule", record.wait.rule)
        job.overlap = cast("job_pb2.OverlapPolicy", record.profile.overlap)
    elif schedule is not None:
        _describe_recurrence(job, record.profile, schedule)
    if record.last_execution_row is not None:
        job.last_run.CopyFrom(run_message((row.last_execution, record.last_execution_row), record.last_waiting))


def _parent(family: families.Family | None) -> job_pb2.Parent | None:
    return job_pb2.Parent(job_id=family.job, execution_id=family.execution) if family else None


def counts_message(counts: families.Counts) -> job_pb2.ChildCounts:
    return job_pb2.ChildCounts(**counts._asdict())


def comparable_message(record: WholeJob) -> job_pb2.Job:
    """Returns the Job without the fields that are derived from its schedule, for comparing two versions of a job."""
    job = job_message(record)
    job.ClearField("next_run_time")
    job.ClearField("cron_words")
    return job


def run_message(run: Found | rows.SkippedRow, waiting: families.Wait | None) -> job_pb2.Run:
    if isinstance(run, rows.SkippedRow):
        return job_pb2.Run(
            scheduled_for=_time_field(run.last_scheduled_for_ms),
            outcome=job_pb2.RUN_OUTCOME_SKIPPED,
            skip_reason=execution_pb2.SkipReason.Name(run.reason).removeprefix("SKIP_REASON_").lower(),
            skip_count=run.count,
        )
    execution, execution_row = run
    row = rows.ExecutionRow.unpack(execution_row)
    return job_pb2.Run(
        scheduled_for=_time_field(row.scheduled_for_ms),
        outcome=cast("job_pb2.RunOutcome", row.status),
        execution_id=execution,
        attempt=row.attempt,
        start_time=_optional_time_field(row.started_ms),
        end_time=_optional_time_field(row.ended_ms),
        error=error_line(row.error),
        wake_time=_time_field(row.changed_ms) if waiting and row.changed_ms != families.NEVER_MS else None,
        waits_for=waiting and ("sleep" if is_sleep(waiting.signals) else "signal" if waiting.signal else "children"),
    )


def node_message(record: NodeRecord) -> workflow_pb2.WorkflowNode:
    node = workflow_pb2.WorkflowNode(name=record.name, depends_on=record.depends_on)
    if record.job is not None:
        node.job.CopyFrom(listed_job(record.job))
        node.rule = node.job.dependencies.rule
    return node


def execution_message(record: ExecutionRecord) -> execution_pb2.Execution:
    row, step, wait = record.row, record.step or _NO_STEP, record.waiting
    has_retry_time = row.status in _WAITS_TO_RUN_AGAIN and row.changed_ms != families.NEVER_MS
    return execution_pb2.Execution(
        id=record.id,
        job_id=row.job,
        scheduled_for=_time_field(row.scheduled_for_ms),
        state=cast("execution_pb2.ExecutionState", row.status),
        attempt=row.attempt,
        lost_leases=row.lost_leases,
        fire_time=_time_field(row.fired_ms),
        lease_time=_optional_time_field(row.leased_ms),
        start_time=_optional_time_field(row.started_ms),
        end_time=_optional_time_field(record.end_ms),
        token=row.token,
        worker=record.worker,
        error=row.error,
        error_line=error_line(row.error),
        retry_time=_optional_time_field(row.changed_ms) if has_retry_time else None,
        replayed_as=0 if row.replayed_as == rows.DISCARDED else row.replayed_as,
        discarded=row.replayed_as == rows.DISCARDED,
        cause=cast("execution_pb2.ExecutionCause", row.cause or execution_pb2.EXECUTION_CAUSE_SCHEDULE),
        cancel_requested=row.cancel_requested,
        job_name=record.job_name,
        workflow_id=step.workflow,
        workflow_name=step.workflow_name,
        step=step.step,
        namespace=record.profile.namespace,
        handler=record.profile.handler,
        queue=record.profile.queue,
        error_class=record.failure.error_class if record.failure else "",
        failure_group=record.failure_group_id,
        change_time=_time_field(record.change_ms),
        parent=_parent(record.parent),
        children=counts_message(record.children) if record.children else None,
        waiting=wait
        and execution_pb2.Waiting(signal=wait.signal, other_signals=wait.other_signals, returned=wait.returned),
        journal=record.journal,
        superseded_reason=record.superseded_reason,
        job_key=record.job_key,
    )


def progress_message(row: ProgressRow) -> execution_pb2.Progress:
    return execution_pb2.Progress(
        value=row.value, total=row.total, message=row.message, attempt=row.attempt, report_time=_time_field(row.time_ms)
    )


def attempt_message(row: attempt_rows.AttemptRow, output: str) -> execution_pb2.Attempt:
    return execution_pb2.Attempt(
        number=row.number,
        worker=row.worker,
        lease_time=_optional_time_field(row.leased_ms),
        start_time=_optional_time_field(row.started_ms),
        end_time=_optional_time_field(row.ended_ms),
        outcome=cast("execution_pb2.AttemptOutcome", row.outcome),
        error=row.error,
        error_line=error_line(row.error),
        error_class=row.error_class,
        token=row.token,
        output=output,
    )


def skipped_message(record: SkippedRecord) -> execution_pb2.SkippedOccurrence:
    return execution_pb2.SkippedOccurrence(
        scheduled_for=_time_field(record.scheduled_for_ms),
        reason=cast("execution_pb2.SkipReason", record.row.reason),
        count=record.row.count,
        last_scheduled_for=_time_field(record.row.last_scheduled_for_ms),
    )


def occurrence_message(record: OccurrenceRecord) -> execution_pb2.Occurrence:
    occurrence = execution_pb2.Occurrence(
        scheduled_for=_time_field(record.scheduled_for_ms),
        last_scheduled_for=_time_field(record.last_ms),
        count=record.count,
    )
    if record.execution is not None:
        occurrence.execution.CopyFrom(execution_message(record.execution))
    elif record.queued:
        occurrence.queued = True
    else:
        occurrence.skipped = cast("execution_pb2.SkipReason", record.skipped)
    return occurrence


def dead_letter_message(record: ExecutionRecord) -> execution_pb2.DeadLetter:
    return execution_pb2.DeadLetter(
        execution=execution_message(record),
        namespace=record.profile.namespace,
        handler=record.profile.handler,
        job_name=record.job_name,
        dead_time=_time_field(record.change_ms),
    )


def _retention(profile: command_pb2.Profile) -> job_pb2.Retention | None:
    if not profile.retention_age_ms and not profile.retention_executions:
        return None
    return job_pb2.Retention(
        max_age=optional_duration(profile.retention_age_ms), max_executions=profile.retention_executions
    )


def _describe_recurrence(job: job_pb2.Job, profile: command_pb2.Profile, schedule: command_pb2.Schedule) -> None:
    if schedule.every_ms:
        job.interval.every.CopyFrom(duration(schedule.every_ms))
        if schedule.end_ms:
            job.interval.end.CopyFrom(timestamp(schedule.end_ms))
    else:
        job.cron.CopyFrom(_cron(schedule))
        job.cron_words = expression_words(schedule.expression)
    job.overlap = cast("job_pb2.OverlapPolicy", profile.overlap)
    job.catch_up = cast("job_pb2.CatchUpPolicy", profile.catch_up)


def _cron(schedule: command_pb2.Schedule) -> job_pb2.Cron:
    return job_pb2.Cron(
        expression=schedule.expression,
        time_zone=schedule.time_zone,
        more_expressions=schedule.more_expressions,
        exclude=schedule.exclude,
        gap=cast("job_pb2.GapPolicy", schedule.gap or job_pb2.GAP_POLICY_SHIFT),
        fold=cast("job_pb2.FoldPolicy", schedule.fold or job_pb2.FOLD_POLICY_FIRST),
        start=_optional_time_field(start_of(schedule)),
        end=_optional_time_field(schedule.end_ms),
        calendars=[
            job_pb2.CalendarUse(calendar=use.calendar, rule=cast("job_pb2.CalendarRule", use.rule))
            for use in schedule.calendars
        ],
    )
