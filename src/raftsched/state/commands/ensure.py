"""Applies Ensure and SuppressJobs, the commands behind `raftsched apply` and the SDK's `ensure_*` calls.

Ensure creates, updates, replaces or prunes one named resource: a job, workflow, calendar or limit. The API (api/apply/)
plans the change from a read of the state, and sends a hash of what it read in the field `guard`. If that part of the
state has changed since, the command fails and the API plans again. The rules for replacing and pruning are in
rules/replacement/.
"""

from collections.abc import Container, Sequence

from raftsched.common.schedule_owners import is_named_schedule
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import EtagMismatch, InvalidField
from raftsched.state.commands import update
from raftsched.state.commands.calendars import apply_delete_calendar, apply_put_calendar
from raftsched.state.commands.create import apply_create_jobs
from raftsched.state.commands.pause import resume_job
from raftsched.state.commands.put_limit import apply_delete_limit, apply_put_limit
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done, Ensured
from raftsched.state.rules.jobs import completed_pause, declarations
from raftsched.state.rules.jobs import lookup as job_lookup
from raftsched.state.rules.occurrences import dormant_runs
from raftsched.state.rules.occurrences.processed_ticks import last_processed_ms
from raftsched.state.rules.replacement import pruning, replacing, retired
from raftsched.state.rules.stopping import pausing, schedule_end
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import declared_keys, dormancy, job_table, retirement_flags, schedule_records, task_versions
from raftsched.store.jobs.declarations import guard, has_operation_in_progress, workflow_size
from raftsched.store.jobs.names import current_job
from raftsched.v1 import apply_pb2

HOLD_MAX_JOBS = 1_000


def apply_ensure(context: ApplyContext, change: command_pb2.Ensure) -> Ensured:
    """Applies one planned change to a named resource.

    Raises EtagMismatch if the plan is out of date, or the error of a command that the plan contains, such as UpdateJob.
    Writes nothing in either case.
    """
    _check(context, change)
    declared = change.declaration
    if guard(context.writer, declared) != change.guard or has_operation_in_progress(context.writer, declared.id):
        raise EtagMismatch()
    revision = change.task_revision
    if revision and revision != task_versions.of_namespace(context.writer, declared.namespace).revision:
        raise EtagMismatch()
    for one in change.updates:
        update.check_update(context, one)
    if change.HasField("is_dormant"):
        _set_dormant(context, change)
    for one in change.updates:
        update.write_update(context, one)
    if declared.kind == apply_pb2.RESOURCE_KIND_JOB and (change.prunes or change.HasField("create")):
        # A job retires only once its runs have ended.
        dormant_runs.release(context, keys.pack_id(declared.id), is_unwanted=change.prunes)
    match change.WhichOneof("op"):
        case "create":
            created = _create(context, change, range(declared.id, declared.id + declared.count))
            declared.id, declared.count = created[0], len(created)
            declared.has_run, declared.remembered, declared.ended = False, 0, 0
        case "put_calendar":
            apply_put_calendar(context, change.put_calendar)
        case "delete_calendar":
            apply_delete_calendar(context, change.delete_calendar)
        case "put_limit":
            apply_put_limit(context, change.put_limit)
        case "delete_limit":
            apply_delete_limit(context, change.delete_limit)
    if change.prunes:
        pruning.prune(context, declared)
        declarations.forget(context, declared_keys.key_of(declared))
        return Ensured(declared.id)
    if declared.kind == apply_pb2.RESOURCE_KIND_JOB:
        retired.clear_flag(context, declared.id)
        if declared.owner and not is_named_schedule(declared.name, declared.owner):
            # A named schedule that an application takes over is no longer one.
            schedule_records.forget(context.writer, keys.pack_id(declared.id))
    declared.version = context.token
    declarations.put(context, declared)
    if declared.kind == apply_pb2.RESOURCE_KIND_WORKFLOW and workflow_size(context.writer, declared.id):
        _name_workflow(context, declared, is_created=change.HasField("create"))
    return Ensured(declared.id)


def _set_dormant(context: ApplyContext, change: command_pb2.Ensure) -> None:
    """Pauses or resumes a task's schedule. A pause by hand stays as it is, even one made since the planning."""
    if change.WhichOneof("op") or change.declaration.kind != apply_pb2.RESOURCE_KIND_JOB:
        raise InvalidField("must be for a job, and not be combined with an operation", field="is_dormant")
    job = change.declaration.id
    if change.is_dormant and _state(context, job) not in rows.PAUSED_STATES:
        pausing.pause_job(context, command_pb2.PauseJob(job=job, note=dormancy.NOTE))
        dormant_runs.defer(context, keys.pack_id(job))
    elif not change.is_dormant and dormancy.is_dormant(context.writer, job):
        resume_job(context, command_pb2.ResumeJob(job=job))


def _name_workflow(context: ApplyContext, declared: command_pb2.Declaration, *, is_created: bool) -> None:
    """Records the workflow's name.

    An apply may also adopt a workflow: give the name to one that already exists. The newest job id and the command's
    token are then recorded too, to date the adoption. The workflow's own id does not show which other workflows had the
    name before it.
    """
    writer, table, key = context.writer, context.tables.declared, declared_keys.workflow_name(declared.id)
    if not is_created and writer.get(table, key) is None:
        writer.put(table, declared_keys.adopted(declared.id), id_columns.pack_ids((context.state.jobs, context.token)))
    named = command_pb2.Declaration(kind=declared.kind, namespace=declared.namespace, name=declared.name)
    writer.put(table, key, named.SerializeToString())


def _check(context: ApplyContext, change: command_pb2.Ensure) -> None:
    declared = change.declaration
    if not declared.kind or declared.kind not in apply_pb2.ResourceKind.values():
        raise InvalidField("must be a value of ResourceKind other than UNSPECIFIED", field="kind")
    if declared.count > limits.WORKFLOW_MAX_NODES or declared.id + declared.count > context.state.jobs + 1:
        raise InvalidField(
            f"must be at most {limits.WORKFLOW_MAX_NODES:,}, and cover only job ids that have been assigned",
            field="count",
        )
    if change.create.HasField("packed"):
        raise InvalidField("must list its jobs in the field `jobs`, not in `packed`", field="create")
    if declared.remembered > context.state.jobs or change.create.key or (change.updates and change.WhichOneof("op")):
        raise InvalidField(
            "must refer only to job ids that have been assigned, have no idempotency key in `create`, and "
            "not combine `updates` with another operation",
            field="ensure",
        )
    if len({one.job for one in change.updates}) < len(change.updates) or any(
        one.changes_name for one in change.updates
    ):
        raise InvalidField("must name each job only once, and rename none", field="updates")
    for paused in change.pauses:
        if paused.job >= len(change.create.jobs) or len(paused.note) > limits.PAUSE_NOTE_MAX_LENGTH:
            raise InvalidField(
                "must each name a job that this change creates, with a note of at most "
                f"{limits.PAUSE_NOTE_MAX_LENGTH} characters",
                field="pauses",
            )


def _create(context: ApplyContext, change: command_pb2.Ensure, replaced: range) -> Sequence[int]:
    """Creates the jobs that take the name, and retires their predecessors, the jobs that had it until now.

    Each tick of a recurring schedule is run or skipped either by a predecessor or by a new job, never by both.
    """
    declared = change.declaration
    is_single = declared.kind == apply_pb2.RESOURCE_KIND_JOB
    packed_job = current_job(context.writer, declared.namespace, declared.name) if is_single else None
    early_ms = early_tick_of_pruned(context, packed_job) if packed_job else 0
    created = apply_create_jobs(context, change.create, replaced, change.removed_upstreams).job_ids
    _complete_ended(context, change, created)
    _pause_new(context, change, created)
    ended = replacing.replace(context, change.declaration, created)
    processed_ms = max(replacing.align_ended_schedules(context, ended), early_ms)
    takers = {keys.unpack_id(packed_job) for one in ended for packed_job in one.takers}
    _begin_after(context, change, created, processed_ms, but=takers)
    if not is_single:
        replacing.inherit_ticks_of_steps(context, created, processed_ms)
    return created


def early_tick_of_pruned(context: ApplyContext, packed_job: bytes) -> int:
    """Returns the future tick that the job has processed early because of its jitter, if it is pruned. Otherwise 0."""
    if retirement_flags.flag_of(context.writer, packed_job) != retirement_flags.PRUNED:
        return 0
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None or job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE:
        return 0
    processed_ms = last_processed_ms(context, packed_job, job_row)
    # After a rewind of the clock, the time can be further ahead than any jitter.
    early_ms = context.catalog.profile(job_row[rows.JOB_PROFILE]).early_ms
    return processed_ms if context.now_ms < processed_ms <= context.now_ms + early_ms else 0


def _begin_after(
    context: ApplyContext, change: command_pb2.Ensure, created: Sequence[int], processed_ms: int, but: Container[int]
) -> None:
    """Makes the new recurring jobs begin after `processed_ms`, up to which their predecessors have handled ticks.

    Does nothing if `processed_ms` is 0. The jobs in `but` are not moved, because they have inherited ticks that their
    predecessors missed, and must still catch up on them.
    """
    for job, new in zip(created, change.create.jobs, strict=True):
        if processed_ms and new.schedule and job not in but and _state(context, job) != rows.JOB_COMPLETED:
            update.begin_after(context, keys.pack_id(job), change.create.schedules[new.schedule - 1], processed_ms)


def _pause_new(context: ApplyContext, change: command_pb2.Ensure, created: Sequence[int]) -> None:
    """Pauses the new jobs that inherit a pause from their predecessors, as listed in the plan."""
    for paused in change.pauses:
        if _state(context, created[paused.job]) != rows.JOB_COMPLETED:
            pausing.pause_job(context, command_pb2.PauseJob(job=created[paused.job], note=paused.note))
        else:
            completed_pause.set_paused(context, keys.pack_id(created[paused.job]))


def _complete_ended(context: ApplyContext, change: command_pb2.Ensure, created: Sequence[int]) -> None:
    """Sets to COMPLETED the new jobs whose schedule had ended by the clock of the node that planned the change.

    The replicated clock may lag behind that clock. A cron job that still has a tick by the replicated clock keeps
    waiting for that tick.
    """
    for job, new in zip(created, change.create.jobs, strict=True):
        if new.schedule and change.create.schedules[new.schedule - 1].has_ended:
            packed_job, job_row = job_lookup.find(context, job)
            is_interval = context.catalog.schedule(job_row[rows.JOB_SCHEDULE]).every_ms
            if is_interval or job_row[rows.JOB_STATE] == rows.JOB_AWAITING_TICKS:
                schedule_end.complete_now(context, packed_job, job_row)


def _state(context: ApplyContext, job: int) -> int:
    return job_lookup.find(context, job)[1][rows.JOB_STATE]


def apply_suppress_jobs(context: ApplyContext, command: command_pb2.SuppressJobs) -> Done:
    """Suppresses the jobs that an apply is about to replace or prune; see rules/dependencies/suppression.py.

    Ignores jobs that are missing, or already suppressed or retired. Raises InvalidField.
    """
    if len(command.jobs) > HOLD_MAX_JOBS:
        raise InvalidField(f"has more than {HOLD_MAX_JOBS} jobs", field="jobs")
    for packed_job, _ in job_table.get_many(context.writer, [keys.pack_id(job) for job in command.jobs]):
        if not retirement_flags.flag_of(context.writer, packed_job):
            retired.set_flag(context, packed_job, retirement_flags.SUPPRESSED + keys.pack_id(context.state.jobs))
    return Done()
