"""Ensure: a change to a resource that is kept by name. It holds only for the state that it was planned from."""

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import (
    EtagMismatch,
    InvalidField,
)
from raftsched.state.commands import pause, update, walks
from raftsched.state.commands.calendars import apply_delete_calendar, apply_put_calendar
from raftsched.state.commands.create import apply_create_jobs
from raftsched.state.commands.put_limit import apply_delete_limit, apply_put_limit
from raftsched.state.context import ApplyContext
from raftsched.state.results import Ensured
from raftsched.state.rules.jobs import declarations
from raftsched.state.rules.occurrences import skipped
from raftsched.state.rules.retention import removal
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs.declarations import guard, is_changing, workflow_size
from raftsched.v1 import apply_pb2, execution_pb2


def apply_ensure(context: ApplyContext, change: command_pb2.Ensure) -> Ensured:
    """Raises EtagMismatch if the plan is out of date, and the errors of its parts, having written nothing."""
    _check(context, change)
    declared = change.declaration
    if guard(context.writer, declared) != change.guard or is_changing(context.writer, declared.id):
        raise EtagMismatch()
    for one in change.updates:
        update.check_update(context, one)
    for one in change.updates:
        update.apply_update_job(context, one)
    match change.WhichOneof("op"):
        case "create":
            _create(context, change)
        case "put_calendar":
            apply_put_calendar(context, change.put_calendar)
        case "delete_calendar":
            apply_delete_calendar(context, change.delete_calendar)
        case "put_limit":
            apply_put_limit(context, change.put_limit)
        case "delete_limit":
            apply_delete_limit(context, change.delete_limit)
    if change.prunes:
        _retire(context, declared)
        declarations.forget(context, declared_keys.key_of(declared))
        return Ensured(declared.id)
    declared.version = context.token
    declarations.put(context, declared)
    if declared.kind == apply_pb2.RESOURCE_KIND_WORKFLOW and workflow_size(context.writer, declared.id):
        named = command_pb2.Declaration(kind=declared.kind, namespace=declared.namespace, name=declared.name)
        context.writer.put(context.tables.declared, declared_keys.workflow_name(declared.id), named.SerializeToString())
    return Ensured(declared.id)


def _check(context: ApplyContext, change: command_pb2.Ensure) -> None:
    declared = change.declaration
    if not declared.kind or declared.kind not in apply_pb2.ResourceKind.values():
        raise InvalidField("is not a kind of resource", field="kind")
    if declared.count > limits.WORKFLOW_MAX_NODES or declared.id + declared.count > context.state.jobs + 1:
        raise InvalidField("is not a range of jobs", field="count")
    if change.create.HasField("packed"):
        raise InvalidField("holds packed jobs", field="create")
    if declared.remembered > context.state.jobs or change.create.key or (change.updates and change.WhichOneof("op")):
        raise InvalidField("is not a planned change", field="ensure")
    if len({one.job for one in change.updates}) < len(change.updates) or any(
        one.changes_name for one in change.updates
    ):
        raise InvalidField("names a job twice, or renames one", field="updates")
    for paused in change.pauses:
        if paused.job >= len(change.create.jobs) or len(paused.note) > limits.PAUSE_NOTE_MAX_LENGTH:
            raise InvalidField("is not the pause of a new job", field="pauses")


def _create(context: ApplyContext, change: command_pb2.Ensure) -> None:
    """Creates the jobs that take the name. Each tick belongs either to them or to their predecessors."""
    declared = change.declaration
    created = apply_create_jobs(context, change.create, range(declared.id, declared.id + declared.count)).job_ids
    ended = _retire(context, declared)
    if settled_ms := max((had_ms for _, _, had_ms in ended), default=0):
        for job_key, job_row, had_ms in ended if context.level >= levels.LEVEL_3 else ():
            # Another root has run a tick early, so the successors leave that tick out.
            if had_ms < settled_ms and job_row[rows.JOB_STATE] != rows.JOB_COMPLETED:
                skipped.record_between(context, job_key, job_row, execution_pb2.SKIP_REASON_UPDATED, had_ms, settled_ms)
        for job, new in zip(created, change.create.jobs, strict=True):
            if new.schedule:
                update.begin_after(context, keys.pack_id(job), change.create.schedules[new.schedule - 1], settled_ms)
    for paused in change.pauses:
        pause.apply_pause_job(context, command_pb2.PauseJob(job=created[paused.job], note=paused.note))
    declared.id, declared.count, declared.has_run, declared.remembered = created[0], len(created), False, 0


def _retire(context: ApplyContext, declared: command_pb2.Declaration) -> list[tuple[bytes, bytes, int]]:
    """Lets no new run of the jobs begin, and has them cancelled after the runs under way.

    Returns each recurring job's key, its row from before, and the time up to which it has had its ticks.
    """
    ended = []
    jobs = context.writer.get_many(context.tables.jobs, id_columns.pack_id_range(declared.id, declared.count))
    for job_key, job_row in jobs:
        state = job_row[rows.JOB_STATE]
        if state in (rows.JOB_CANCELLED, rows.JOB_FIRED):
            continue
        if job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME:
            removal.free_name(context, job_key, job_row)
        if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
            ended.append((job_key, job_row, update.end_schedule(context, job_key, job_row)))
        elif state == rows.JOB_WAITING or (state == rows.JOB_BLOCKED and declared.kind == apply_pb2.RESOURCE_KIND_JOB):
            pause.apply_pause_job(context, command_pb2.PauseJob(job=keys.unpack_id(job_key), note="replaced or pruned"))
    if jobs:
        walks.begin(context, command_pb2.WALK_ACTION_DRAIN, declared.id, declared.count)
    return ended
