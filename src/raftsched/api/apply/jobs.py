"""Plans one job of an Apply request: create it, leave it unchanged, update it in place, or replace it by a new job.

A job is replaced when an update cannot express the change: its dependencies change, its new schedule has already ended,
or it has downstream jobs and switches between one-off and recurring. A one-off that has fired is replaced only if the
request asks for another run, by giving a recurring schedule or a new time in the future.
"""

from collections.abc import Mapping, Sequence

from raftsched.api.apply import differences
from raftsched.api.apply.comparison import Comparison, asked_times, asks_for_another_run, missed_ticks, recurs
from raftsched.api.apply.plans import Plan, PlanContext, Upstream
from raftsched.api.apply.upstreams import Upstreams, find_upstreams, require_existing
from raftsched.api.jobs.convert import CommandBuilder
from raftsched.inputs.weekdays import check_weekdays
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import JobStateForbids, NameTaken
from raftsched.state.queries.backfills import running_backfill
from raftsched.state.queries.jobs import JobRecord, find_job_by_name, get_job
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import level_of
from raftsched.store.jobs import dormancy, retirement_flags
from raftsched.store.jobs.declarations import with_prefix
from raftsched.v1 import apply_pb2, job_pb2


def plan_job(job: job_pb2.Job, ctx: PlanContext) -> Plan:
    """Returns the plan for a job, whose namespace and name must be set. Errors have field paths relative to the job."""
    plan, asked = Plan(ctx, apply_pb2.RESOURCE_KIND_JOB, job.namespace, job.name), asked_times(job)
    stored = find_job_by_name(ctx.view, job.namespace, job.name)
    check_weekdays(job.cron, stored.schedule if stored else None)
    if stored is not None and stored.workflow:
        if reserves_name(stored, ctx):
            message = f"Job {stored.id}, a step of workflow {stored.workflow}, has the name {job.name!r}."
            raise NameTaken(message, field="name", job_id=str(stored.id))
        stored = None
    elif stored is not None and stored.row.state != rows.JOB_FIRED and _is_retired(stored, ctx):
        stored = None
    if stored is not None:
        plan.adopt(stored.id, 1)
    elif not plan.declared.has_run:
        plan.adopt(0, 0)
    upstreams = find_upstreams(job, stored, plan.declared.upstream_names, ctx)
    job, names = upstreams.job, sorted(job.dependencies.job_names)

    if plan.declared.has_run or (stored is not None and stored.row.state == rows.JOB_FIRED):
        command = _create_command(job, ctx)
        if not upstreams.recurs and not asks_for_another_run(job, stored, plan.times_before(0), ctx.now_ms):
            plan.result.outcome, plan.result.id = apply_pb2.ENSURE_OUTCOME_ALREADY_RAN, plan.declared.id
            # Store a declaration if there is none. It remembers that the job has run, even after retention removes the
            # job.
            plan.writes = not plan.declared.version
            return plan.finish(ctx)
        plan.create(command, apply_pb2.ENSURE_OUTCOME_REPLACED)
    elif stored is None or not job.WhichOneof("schedule"):
        plan.create(_create_command(job, ctx), apply_pb2.ENSURE_OUTCOME_CREATED)
    elif stored.row.state == rows.JOB_CANCELLED:
        plan.create(_create_command(job, ctx), apply_pb2.ENSURE_OUTCOME_REVIVED)
    else:
        _compare(plan, stored, upstreams, ctx)
    if upstreams.error is not None:
        raise upstreams.error
    if plan.change.HasField("create"):
        require_existing(upstreams, ctx)
        plan.change.removed_upstreams.update(upstreams.removed)
        plan.is_draft = bool(upstreams.coming)
        ctx.planned[job.name] = Upstream(0, recurs(job) or upstreams.recurs, rule=job.dependencies.rule)
    plan.keep_times([asked])
    if names != plan.declared.upstream_names:
        plan.declared.upstream_names[:], plan.writes = names, True
    return plan.finish(ctx)


def _is_retired(stored: JobRecord, ctx: PlanContext) -> bool:
    return retirement_flags.is_retired(ctx.view, keys.pack_id(stored.id))


def reserves_name(stored: JobRecord, ctx: PlanContext) -> bool:
    """Whether the job keeps this request from giving its name to another job.

    A job releases its name once it is retired, cancelled or completed, or is a one-off whose execution has finished. A
    job that this request prunes, or that an earlier plan of it replaces, counts as retired.
    """
    if stored.id in ctx.pruned or stored.id in ctx.replaced or _is_retired(stored, ctx):
        return False
    is_over = stored.row.state in (rows.JOB_CANCELLED, rows.JOB_COMPLETED, rows.JOB_FIRED)
    return not is_over or stored.state == job_pb2.JOB_STATE_ACTIVE


def rule_text(rule: int) -> str:
    names = {number: name for name, number in job_pb2.DependencyRule.items()}
    return names.get(rule or job_pb2.DEPENDENCY_RULE_ALL_SUCCESS, str(rule)).removeprefix("DEPENDENCY_RULE_").lower()


def _compare(plan: Plan, stored: JobRecord, upstreams: Upstreams, ctx: PlanContext) -> None:
    """Fills in the plan for a job that exists: no change, an update in place, or a replacement."""
    job = upstreams.job
    compared = Comparison(stored, job, plan.times_before(0), ctx)
    is_dormant = bool(stored.paused_ms) and dormancy.is_dormant(ctx.view, stored.id)
    plan.result.paused = (stored.row.state in rows.PAUSED_STATES and not is_dormant) or bool(stored.completed_paused_ms)
    plan.writes = not recurs(job) and not plan.declared.version
    old = _edges(id_columns.unpack_ids(stored.wait.upstreams), stored.wait.rule, {}) if stored.wait else {}
    new = (
        _edges(job.dependencies.job_ids, job.dependencies.rule, upstreams.coming)
        if job.HasField("dependencies")
        else {}
    )
    plan.result.differences.extend(one for one in compared.differences if one.field not in old)
    plan.result.differences.extend(differences.between(old, new))
    plan.result.differences.extend(missed_ticks([stored], ctx.now_ms) if compared.changes_schedule else ())
    # An interrupted apply may have left the job suppressed, so that only upstream successes start it. Submitting this
    # plan's command lifts the suppression, so it must be submitted even if nothing else changes.
    plan.writes |= retirement_flags.flag_of(ctx.view, keys.pack_id(stored.id)) == retirement_flags.SUPPRESSED
    if old != new or _changes_kind(stored, job, ctx) or compared.ends_schedule(ctx):
        plan.create(_create_command(compared.job, ctx), apply_pb2.ENSURE_OUTCOME_REPLACED)
        if plan.result.paused:
            plan.change.pauses.add(note=stored.pause_note)
        return
    if is_dormant:
        plan.set_dormant(False)
    if compared.differences:
        plan.change.updates.append(compared.update(ctx))
        if not recurs(job) and compared.changes_schedule:
            plan.result.differences.extend(_lost_backfill(stored, ctx))


def _lost_backfill(stored: JobRecord, ctx: PlanContext) -> list[apply_pb2.FieldDifference]:
    """Returns the warning to show if a recurring job that becomes a one-off has a running backfill, and otherwise [].

    The change cancels that backfill.
    """
    backfill = running_backfill(ctx.view, stored.id)
    return [differences.difference("backfill", str(backfill.id), "cancelled")] if backfill else []


def _changes_kind(stored: JobRecord, job: job_pb2.Job, ctx: PlanContext) -> bool:
    """Whether a job that has downstream jobs switches between one-off and recurring.

    Raises JobStateForbids if one of those downstream jobs has not ended (see `reserves_name`), and is not listed in
    this request.
    """
    if recurs(job) == (stored.schedule is not None):
        return False
    packed_job = keys.pack_id(stored.id)
    edges = [key.removeprefix(packed_job) for key, _ in with_prefix(ctx.view, ctx.view.tables.edges, packed_job)]
    for downstream in (get_job(ctx.view, keys.unpack_id(key)) for key in edges):
        if downstream is not None and reserves_name(downstream, ctx) and downstream.row.name not in ctx.listed:
            message = "other jobs depend on this job, so it cannot change between one-off and recurring"
            raise JobStateForbids(message, field="schedule", job=str(stored.id))
    return bool(edges)


def _edges(upstreams: Sequence[int], rule: int, coming: Mapping[int, str]) -> dict[str, str]:
    """Returns a job's upstream ids and dependency rule as texts by field path, for comparison."""
    texts = [f"the new {coming[one]}" if one in coming else str(one) for one in sorted(upstreams)]
    return {"dependencies.job_ids": ", ".join(texts), "dependencies.rule": rule_text(rule)}


def _create_command(job: job_pb2.Job, ctx: PlanContext) -> command_pb2.Command:
    builder = CommandBuilder(
        ctx.now_ms,
        ctx.find_calendar,
        ctx.schedules,
        may_have_ended=True,
        checks_weekdays=False,
        level=level_of(ctx.view),
    )
    builder.add(job)
    return builder.finish("", "")
