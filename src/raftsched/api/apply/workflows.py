"""Plans one workflow of an Apply request: create it, leave it unchanged, update its steps, or replace it.

Steps are normally updated in place if only their settings change. The whole workflow is replaced by a new one, its
*successor*, if the set of steps, their dependencies or their job names change, and in a few rarer cases (see
`_compare`). The API calls steps "nodes". Each has a step name, which is unique in the workflow, and may also have a job
name, which is unique in the namespace. A root is a step without upstreams.
"""

import copy
from collections.abc import Mapping, Sequence

from raftsched.api.apply import differences
from raftsched.api.apply.comparison import Comparison, asked_times, asks_for_another_run, missed_ticks, recurs
from raftsched.api.apply.jobs import reserves_name, rule_text
from raftsched.api.apply.plans import Plan, PlanContext, Upstream
from raftsched.api.calls.field_paths import within
from raftsched.api.workflows.convert import check_graph, create_workflow_command
from raftsched.inputs.weekdays import check_weekdays
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, NameTaken, WorkflowNotFound
from raftsched.state.queries.jobs import JobRecord, find_job_by_name, get_job, get_profile
from raftsched.state.queries.workflow_runs import Graph
from raftsched.state.queries.workflows import NodeRecord, list_nodes
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import level_of
from raftsched.store.jobs import declared_keys, job_table
from raftsched.store.jobs.declarations import get_declaration, workflow_size
from raftsched.v1 import apply_pb2, workflow_pb2

# All steps of a workflow are updated in one command. If more steps than this change, replacing the workflow is much
# cheaper.
UPDATES_MAX = 150

Nodes = Sequence[workflow_pb2.WorkflowNode]


def plan_workflow(wanted: apply_pb2.WorkflowDefinition, ctx: PlanContext) -> Plan:
    """Returns the plan for a workflow, whose namespace and name must be set.

    Field paths in errors are relative to `wanted`.
    """
    check_graph(wanted.nodes)
    plan = Plan(ctx, apply_pb2.RESOURCE_KIND_WORKFLOW, wanted.namespace, wanted.name)
    if wanted.adopt_id and not plan.declared.id:
        _adopt(plan, wanted, ctx)
    plan.result.id = first = plan.declared.id
    size = workflow_size(ctx.view, first) or 0
    found = list_nodes(ctx.view, first, size, first=0, limit=size, max_bytes=keys.MAX_ID).items
    stored = {node.name: node for node in found}
    states = {node.job.row.state for node in found if node.job}
    # All roots have the same schedule.
    times, schedule = {}, next((node.job.schedule for node in found if node.job and node.job.schedule), None)
    for number, node in enumerate(wanted.nodes):
        with within(f"nodes[{number}].job"):
            times[node.name] = asked_times(node.job)
            check_weekdays(node.job.cron, schedule)

    if plan.declared.has_run or rows.JOB_FIRED in states:
        command = _create_command(wanted.nodes, ctx)
        if not _asks_for_another_run(plan, wanted.nodes, stored, ctx):
            plan.result.outcome = apply_pb2.ENSURE_OUTCOME_ALREADY_RAN
            _note_removed_nodes(plan, wanted, ctx)
            return plan.finish(ctx)
        plan.create(command, apply_pb2.ENSURE_OUTCOME_REPLACED)
        _keep_pauses(plan, wanted.nodes, stored, ctx)
    elif states <= {rows.JOB_CANCELLED}:
        outcome = apply_pb2.ENSURE_OUTCOME_REVIVED if states else apply_pb2.ENSURE_OUTCOME_CREATED
        plan.create(_create_command(wanted.nodes, ctx), outcome)
    else:
        _compare(plan, wanted.nodes, stored, ctx)
    if plan.change.HasField("create"):
        _check_job_names(wanted, first, ctx)
        plan.keep_times(list(times.values()))
        is_recurring = any(recurs(node.job) for node in wanted.nodes)
        ctx.planned.update(
            {node.job.name: Upstream(0, is_recurring, rule=node.rule) for node in wanted.nodes if node.job.name}
        )
    else:
        plan.keep_times([times[name] for name in stored])
    return plan.finish(ctx)


def _adopt(plan: Plan, wanted: apply_pb2.WorkflowDefinition, ctx: PlanContext) -> None:
    """Gives the name to the existing workflow with the id `wanted.adopt_id`, so that apply manages it from now on.

    That workflow must have no name yet, like one that CreateWorkflow has created.
    """
    size = workflow_size(ctx.view, wanted.adopt_id)
    jobs = job_table.get_many(ctx.view, id_columns.pack_id_range(wanted.adopt_id, size or 0))
    profiles = {job_row[rows.JOB_PROFILE] for _, job_row in jobs}
    if size is None or {get_profile(ctx.view, profile).namespace for profile in profiles} != {wanted.namespace}:
        message = f"There is no workflow {wanted.adopt_id} whose jobs are all in the namespace {wanted.namespace}."
        raise WorkflowNotFound(message, field="adopt_id", workflow_id=str(wanted.adopt_id))
    if named := get_declaration(ctx.view, declared_keys.workflow_name(wanted.adopt_id)):
        if named.name == wanted.name:
            # An earlier call adopted the workflow under this name, and it has been pruned since. Do not adopt it again.
            return
        raise InvalidField(f"workflow {wanted.adopt_id} already has the name {named.name!r}", field="adopt_id")
    plan.adopt(wanted.adopt_id, size)
    plan.result.differences.append(differences.difference("name", "", wanted.name))


def _note_removed_nodes(plan: Plan, wanted: apply_pb2.WorkflowDefinition, ctx: PlanContext) -> None:
    """Records the job names of steps that ran and that retention has removed, so that other jobs can name them as
    upstreams.
    """
    for job, node in zip(range(plan.declared.id, plan.declared.id + plan.declared.count), wanted.nodes, strict=False):
        name = node.job.name
        if name and not get_job(ctx.view, job) and not find_job_by_name(ctx.view, wanted.namespace, name):
            ctx.planned[name] = Upstream(job, ended=0)


def _asks_for_another_run(plan: Plan, nodes: Nodes, stored: Mapping[str, NodeRecord], ctx: PlanContext) -> bool:
    """Whether a one-off workflow that has fired should run again.

    It should if every root, not just one, is requested with a recurring schedule or with a new time in the future.
    """
    known = {times.run: times for times in plan.declared.times}
    return all(
        asks_for_another_run(node.job, _live_job(stored, node.name), known.get(asked_times(node.job).run), ctx.now_ms)
        for node in nodes
        if not node.depends_on
    )


def _compare(plan: Plan, nodes: Nodes, stored: Mapping[str, NodeRecord], ctx: PlanContext) -> None:
    """Fills in the plan for a workflow that exists: no change, updates of its steps, or a replacement.

    Besides a change to the graph, these cause a replacement: a stored step is cancelled or removed, a root switches
    between one-off and recurring, a new schedule has already ended, only some roots get a new schedule, or more than
    UPDATES_MAX steps change.
    """
    live = [name for name in stored if _live_job(stored, name)]
    reshaped = differences.of_sets("nodes", live, (node.name for node in nodes))
    settings, has_ended = [], False
    compared: dict[int, Comparison] = {}
    for number, node in enumerate(nodes):
        if (job := _live_job(stored, node.name)) is None:
            continue
        prefix = f"nodes.{node.name}."
        reshaped += differences.of_sets(f"{prefix}depends_on", stored[node.name].depends_on, node.depends_on)
        old = _immutable_fields(
            job.profile.dependency_rule, job.profile.namespace, job.row.name, job.schedule is not None
        )
        reshaped += differences.between(
            old, _immutable_fields(node.rule, node.job.namespace, node.job.name, recurs(node.job)), prefix
        )
        with within(f"nodes[{number}].job"):
            compared[number] = Comparison(job, node.job, plan.times_before(job.id - plan.declared.id), ctx)
            has_ended |= compared[number].ends_schedule(ctx)
            settings += [
                apply_pb2.FieldDifference(field=prefix + one.field, before=one.before, after=one.after)
                for one in compared[number].differences
                if not one.field.startswith(("dependencies.", "namespace"))
            ]
        plan.result.paused |= job.row.state in rows.PAUSED_STATES or bool(job.completed_paused_ms)
    plan.result.differences.extend(_lost_ticks(plan, nodes, stored, ctx) + reshaped + settings)
    changed = {number: one for number, one in compared.items() if one.differences}
    # Recurring roots must tick together, so changing the schedule of only some of them replaces the workflow.
    rescheduled = {one.changes_schedule for one in compared.values() if recurs(one.job)}
    if reshaped or has_ended or len(live) < len(stored) or len(changed) > UPDATES_MAX or len(rescheduled) > 1:
        kept = _with_kept_times(plan, nodes, stored, compared, ctx)
        takes_over = _recurring_root(stored) is not None
        plan.create(_create_command(kept, ctx, takes_over=takes_over), apply_pb2.ENSURE_OUTCOME_REPLACED)
        _keep_pauses(plan, nodes, stored, ctx)
        return
    for number, one in changed.items():
        with within(f"nodes[{number}].job"):
            plan.change.updates.append(one.update(ctx))


def _lost_ticks(
    plan: Plan, nodes: Nodes, stored: Mapping[str, NodeRecord], ctx: PlanContext
) -> list[apply_pb2.FieldDifference]:
    """Returns a warning for the plan if a schedule change would drop ticks that the paused workflow has missed.

    All roots have the same schedule, so any stored root can be compared with any requested root.
    """
    notice = missed_ticks(filter(None, (_live_job(stored, name) for name in stored)), ctx.now_ms)
    root, number = _recurring_root(stored), next((at for at, node in enumerate(nodes) if not node.depends_on), None)
    if not notice or root is None or number is None:
        return []
    with within(f"nodes[{number}].job"):
        compared = Comparison(root, nodes[number].job, plan.times_before(root.id - plan.declared.id), ctx)
    return notice if compared.changes_schedule else []


def _immutable_fields(rule: int, namespace: str, name: str, has_schedule: bool) -> dict[str, str]:
    """Returns, as texts, the properties of a step that an update cannot change."""
    return {"rule": rule_text(rule), "namespace": namespace, "name": name, "recurring": "yes" if has_schedule else "no"}


def _with_kept_times(
    plan: Plan, nodes: Nodes, stored: Mapping[str, NodeRecord], compared: Mapping[int, Comparison], ctx: PlanContext
) -> Nodes:
    """Returns the successor's steps with the stored times, so that unchanged delays and intervals do not restart."""
    kept = [copy.deepcopy(node) for node in nodes]
    root = _recurring_root(stored)
    for number, node in enumerate(kept):
        if recurs(node.job) and root is not None:
            with within(f"nodes[{number}].job"):
                node.job.CopyFrom(Comparison(root, node.job, plan.times_before(root.id - plan.declared.id), ctx).job)
        elif not recurs(node.job) and number in compared:
            node.job.CopyFrom(compared[number].job)
    return kept


def _keep_pauses(plan: Plan, nodes: Nodes, stored: Mapping[str, NodeRecord], ctx: PlanContext) -> None:
    """Carries pauses over to the successor workflow: a step that was paused starts paused in the new workflow too.

    If the whole workflow was paused, all roots and all newly added steps start paused as well.
    """
    jobs = {name: old.job for name, old in stored.items() if old.job}
    notes = {name: job.pause_note for name, job in jobs.items() if job.paused_ms or job.completed_paused_ms}
    is_paused = bool(notes) and Graph(ctx.view, plan.declared.id).is_paused
    for position, node in enumerate(nodes):
        if node.name in notes or (is_paused and not (node.depends_on and _live_job(stored, node.name))):
            plan.change.pauses.add(job=position, note=notes.get(node.name, next(iter(notes.values()))))
    plan.result.paused = bool(plan.change.pauses)


def _check_job_names(wanted: apply_pb2.WorkflowDefinition, replaced: int, ctx: PlanContext) -> None:
    """Raises NameTaken if a step's job name is still in use by a job outside the workflow with the id `replaced`."""
    for number, node in enumerate(wanted.nodes):
        current = find_job_by_name(ctx.view, wanted.namespace, node.job.name) if node.job.name else None
        if current is not None and reserves_name(current, ctx) and not (replaced and current.workflow == replaced):
            message = f"Job {current.id} of this namespace has the name {node.job.name!r}."
            raise NameTaken(message, field=f"nodes[{number}].job.name", job_id=str(current.id))


def _live_job(stored: Mapping[str, NodeRecord], name: str) -> JobRecord | None:
    job = stored[name].job if name in stored else None
    return job if job is not None and job.row.state != rows.JOB_CANCELLED else None


def _recurring_root(stored: Mapping[str, NodeRecord]) -> JobRecord | None:
    return next((job for name in stored if (job := _live_job(stored, name)) and job.schedule), None)


def _create_command(nodes: Nodes, ctx: PlanContext, *, takes_over: bool = False) -> command_pb2.Command:
    return create_workflow_command(
        nodes,
        "unused",
        ctx.now_ms,
        ctx.find_calendar,
        takes_over=takes_over,
        may_have_ended=True,
        checks_weekdays=False,
        level=level_of(ctx.view),
    )
