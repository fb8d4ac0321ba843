"""Plans a job: leave it alone, update it, or give its name to a new job."""

from collections.abc import Sequence

from raftsched.api.ensure import differences
from raftsched.api.ensure.comparison import Comparison, asked_times, asks_for_another_run, recurs
from raftsched.api.ensure.plans import Ground, Plan
from raftsched.api.jobs.convert import CommandBuilder
from raftsched.api.jobs.names import with_upstream_ids
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import JobNotFound, JobStateForbids, NameTaken
from raftsched.state.queries.jobs import JobRecord, find_job_by_name
from raftsched.store import id_columns, keys, rows
from raftsched.v1 import apply_pb2, job_pb2


def plan_job(job: job_pb2.Job, ground: Ground) -> Plan:
    """Raises errors whose fields are relative to the job, which has a namespace and a name."""
    job = with_upstream_ids(ground.view, job)
    plan, asked = Plan(ground, apply_pb2.RESOURCE_KIND_JOB, job.namespace, job.name), asked_times(job)
    stored = find_job_by_name(ground.view, job.namespace, job.name)
    if stored is not None and stored.workflow:
        if holds_name(stored):
            message = f"Job {stored.id}, a node of workflow {stored.workflow}, has the name {job.name!r}."
            raise NameTaken(message, field="name", job_id=str(stored.id))
        stored = None
    if stored is not None:
        plan.adopt(stored.id, 1)
    elif not plan.declared.has_run:
        plan.adopt(0, 0)

    if plan.declared.has_run or (stored is not None and stored.row.state == rows.JOB_FIRED):
        command = _creation(job, ground)
        if not asks_for_another_run(job, stored, plan.times_before(0), ground.now_ms):
            plan.result.outcome, plan.result.id = apply_pb2.ENSURE_OUTCOME_ALREADY_RAN, plan.declared.id
            # Without a declaration the run would be forgotten with the job.
            plan.writes = not plan.declared.version
            return plan.finish(ground)
        plan.create(command, apply_pb2.ENSURE_OUTCOME_REPLACED)
    elif stored is None or not job.WhichOneof("schedule"):
        plan.create(_creation(job, ground), apply_pb2.ENSURE_OUTCOME_CREATED)
    elif stored.row.state == rows.JOB_CANCELLED:
        plan.create(_creation(job, ground), apply_pb2.ENSURE_OUTCOME_REVIVED)
    else:
        _compare(plan, stored, job, ground)
    if plan.change.HasField("create"):
        _check_upstreams(job, ground)
    plan.keep_times([asked])
    return plan.finish(ground)


def holds_name(stored: JobRecord) -> bool:
    """Whether the job keeps others from taking its name."""
    is_over = stored.row.state in (rows.JOB_CANCELLED, rows.JOB_COMPLETED, rows.JOB_FIRED)
    return not is_over or stored.state == job_pb2.JOB_STATE_ACTIVE


def rule_text(rule: int) -> str:
    names = {number: name for name, number in job_pb2.DependencyRule.items()}
    return names.get(rule or job_pb2.DEPENDENCY_RULE_ALL_SUCCESS, str(rule)).removeprefix("DEPENDENCY_RULE_").lower()


def _compare(plan: Plan, stored: JobRecord, job: job_pb2.Job, ground: Ground) -> None:
    compared = Comparison(stored, job, plan.times_before(0), ground.now_ms)
    plan.result.paused = stored.row.state in rows.PAUSED_STATES
    plan.writes = not recurs(job) and not plan.declared.version
    old = _edges(id_columns.unpack_ids(stored.wait.upstreams), stored.wait.rule) if stored.wait else {}
    new = _edges(job.dependencies.job_ids, job.dependencies.rule) if job.HasField("dependencies") else {}
    plan.result.differences.extend(one for one in compared.differences if one.field not in old)
    if old != new:
        plan.result.differences.extend(differences.between(old, new))
        plan.create(_creation(job, ground), apply_pb2.ENSURE_OUTCOME_REPLACED)
        if plan.result.paused:
            plan.change.pauses.add(note=stored.pause_note)
    elif compared.differences:
        has_dependents = ground.view.get(ground.view.tables.edges, keys.edges_of(keys.pack_id(stored.id))) is not None
        if has_dependents and recurs(job) != (stored.schedule is not None):
            message = "other jobs depend on this job, so it cannot change between one-off and recurring"
            raise JobStateForbids(message, field="schedule", job=str(stored.id))
        plan.change.updates.append(compared.update(ground.find_calendar))


def _edges(upstreams: Sequence[int], rule: int) -> dict[str, str]:
    return {"dependencies.job_ids": ", ".join(map(str, sorted(upstreams))), "dependencies.rule": rule_text(rule)}


def _check_upstreams(job: job_pb2.Job, ground: Ground) -> None:
    for place, upstream in enumerate(job.dependencies.job_ids):
        if ground.view.get(ground.view.tables.jobs, keys.pack_id(upstream)) is None:
            raise JobNotFound(field=f"dependencies.job_ids[{place}]", job_id=str(upstream))


def _creation(job: job_pb2.Job, ground: Ground) -> command_pb2.Command:
    builder = CommandBuilder(ground.now_ms, ground.find_calendar, ground.schedules)
    builder.add(job)
    return builder.finish("", "")
