"""Validates and writes the dependencies of the jobs in a CreateJobs command.

`check` runs before the command writes anything, and returns a Plan. `write` stores the plan once the jobs have their
ids. Upstreams that have already finished are counted immediately.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.dag import Rule, check_upstream_rule, topological_order
from raftsched.model.errors import InvalidField, JobNotFound
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext, check_column
from raftsched.state.rules.dependencies.lasting_failures import outcome_of_cancelled
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import families
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import (
    EDGES_ONCE,
    EDGES_RECURRING,
    Ended,
    Instance,
    InstanceState,
    Outcome,
    Wait,
    Work,
    WorkKind,
)
from raftsched.store.records import tombstones
from raftsched.v1 import execution_pb2

_RULES = frozenset(map(int, Rule))
OUTCOMES: dict[int, Ended] = {
    ExecutionState.SUCCEEDED: Ended.SUCCEEDED,
    ExecutionState.DEAD_LETTER: Ended.FAILED,
    ExecutionState.CANCELLED: Ended.SKIPPED,
}


@dataclass(slots=True)
class _Upstreams:
    """What is known about the upstreams that existed before the command."""

    recurring: set[bytes] = field(default_factory=set)
    # The recurring upstreams that will never run again.
    gone: list[bytes] = field(default_factory=list)
    # The outcomes of the one-off upstreams that have ended.
    outcomes: dict[bytes, Outcome] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Plan:
    """The validated dependencies of the command's jobs. Jobs are identified by their position in the command."""

    rules: dict[int, int]
    # Each job's upstreams: the keys of existing jobs (`outside`), and the positions of the command's jobs (`inside`).
    outside: dict[int, list[bytes]]
    inside: dict[int, list[int]]
    recurring: set[int]
    upstreams: _Upstreams

    def recurring_joins(self) -> list[int]:
        """Returns the recurring jobs that have several upstreams."""
        return [
            job for job in self.rules if job in self.recurring and len(self.outside[job]) + len(self.inside[job]) > 1
        ]


def check(
    context: ApplyContext,
    jobs: Sequence[command_pb2.NewJob],
    profiles: Sequence[command_pb2.Profile],
    nodes: Sequence[str] = (),
    removed: Mapping[int, int] | None = None,
) -> Plan | None:
    """Validates the dependencies, and returns their plan, or None if no job has any.

    A one-off that `apply` manages may still be named as an upstream after retention has deleted it. `removed` maps the
    id of each such job to the final state of its execution. Raises InvalidField, DependencyCycle or JobNotFound.
    """
    rules = {}
    of_profile = [profile.dependency_rule for profile in profiles]
    if not any(of_profile) and not any(job.upstreams or job.upstream_positions for job in jobs):
        return None
    for number, job in enumerate(jobs):
        rule = of_profile[job.profile]
        if rule or job.upstreams or job.upstream_positions:
            if rule not in _RULES or not (job.upstreams or job.upstream_positions) or job.schedule:
                raise InvalidField(
                    "needs a valid rule and at least one upstream, and cannot be combined with a schedule",
                    field=f"jobs[{number}].dependencies",
                )
            rules[number] = rule
    if not rules:
        return None
    outside, inside = _edges(jobs, rules)
    upstreams = _find(context, outside, removed or {})
    order = list(rules)
    if any(inside.values()):
        by_position = [inside.get(number, []) for number in range(len(jobs))]
        names = nodes or [f"jobs[{number}]" for number in range(len(jobs))]
        order = [number for number in topological_order(by_position, names, "jobs") if number in rules]
    recurring = {number for number, job in enumerate(jobs) if job.schedule}
    for number in order:
        if not upstreams.recurring.isdisjoint(outside[number]) or not recurring.isdisjoint(inside[number]):
            recurring.add(number)
    return Plan(rules, outside, inside, recurring, upstreams)


def write(context: ApplyContext, plan: Plan, job_ids: Sequence[int]) -> None:
    """Writes the edges, each job's Wait row (its rule and upstreams), and the outcomes of finished upstreams.

    `job_ids` has the id of each job of the command.
    """
    writer, tables = context.writer, context.tables
    edges: list[bytes] = []
    waits: list[tuple[bytes, bytes]] = []
    met = []
    positions = {position for of_job in plan.inside.values() for position in of_job}
    packed_jobs = id_columns.split_ids(id_columns.pack_ids(job_ids))
    outside = {key for of_job in plan.outside.values() for key in of_job}
    recurring = outside & plan.upstreams.recurring | {packed_jobs[position] for position in positions & plan.recurring}
    once = (outside | {packed_jobs[position] for position in positions}) - recurring
    for number, rule in plan.rules.items():
        packed_job = packed_jobs[number]
        upstreams = plan.outside[number] + [packed_jobs[position] for position in plan.inside[number]]
        edges += [upstream + packed_job for upstream in upstreams]
        of_once = len(once.intersection(upstreams)) if recurring else len(upstreams)
        waits.append((packed_job, Wait(rule, number in plan.recurring, of_once, b"".join(upstreams)).pack()))
        counted: Sequence[tuple[bytes, Outcome]] = ()
        if plan.upstreams.outcomes:
            counted = [(key, plan.upstreams.outcomes[key]) for key in upstreams if key in plan.upstreams.outcomes]
        if counted:
            counts = Instance()
            for upstream, outcome in counted:
                ended = Ended.SKIPPED if outcome.ended == Ended.MISSED and rule != Rule.ANY_FAILED else outcome.ended
                counts.count(ended, 1)
                waits.append((packed_job + keys.NO_INSTANCE + upstream, Outcome(ended, outcome.execution).pack()))
            waits.append((packed_job + keys.NO_INSTANCE, counts.pack()))
            met.append(Work(WorkKind.EVALUATE, job_ids[number]))
    waits.sort()
    writer.put_many(tables.waits, [key for key, _ in waits], [value for _, value in waits])
    writer.put_same(tables.edges, sorted(edges), b"")
    for edge_kind, of_kind in ((EDGES_ONCE, once), (EDGES_RECURRING, recurring)):
        if of_kind:
            writer.put_same(tables.edges, [keys.edges_of(upstream) for upstream in sorted(of_kind)], edge_kind)
    context.graph.has_edges = True
    for work in met:
        context.graph.add(work)
    for upstream in plan.upstreams.gone:
        # A GONE item notifies all downstreams that the upstream will not run again. Those that existed before this
        # command are notified a second time, which is harmless.
        context.graph.add(Work(WorkKind.GONE, keys.unpack_id(upstream)))


def _edges(
    jobs: Sequence[command_pb2.NewJob], rules: dict[int, int]
) -> tuple[dict[int, list[bytes]], dict[int, list[int]]]:
    """Returns each job's upstreams, in the form of Plan.outside and Plan.inside. Raises InvalidField."""
    outside, inside, total, count = {}, {}, 0, len(jobs)
    for number in rules:
        job, where = jobs[number], f"jobs[{number}].dependencies"
        check_column(job.upstreams, f"{where}.job_ids")
        ids, positions = id_columns.split_ids(job.upstreams), job.upstream_positions[:]
        if len(set(ids)) != len(ids) or len(set(positions)) != len(positions):
            raise InvalidField("names a job twice", field=f"{where}.job_ids")
        if positions and max(positions) >= count:
            raise InvalidField(
                f"must be positions of jobs in this request, 0–{count - 1}", field=f"{where}.upstream_positions"
            )
        if len(ids) + len(positions) > limits.UPSTREAMS_MAX_COUNT:
            raise InvalidField(
                f"has {len(ids) + len(positions)} upstreams; at most {limits.UPSTREAMS_MAX_COUNT} are allowed",
                field=f"{where}.job_ids",
                limit=str(limits.UPSTREAMS_MAX_COUNT),
            )
        for position in positions:
            check_upstream_rule(rules.get(position, 0), f"{where}.upstream_positions")
        outside[number], inside[number] = ids, positions
        total += len(ids) + len(positions)
    if total > limits.EDGES_MAX_COUNT:
        raise InvalidField(
            f"the jobs have {total:,} dependencies in total; one call allows at most {limits.EDGES_MAX_COUNT:,}",
            field="jobs",
            limit=str(limits.EDGES_MAX_COUNT),
        )
    return outside, inside


def _find(context: ApplyContext, outside: dict[int, list[bytes]], removed: Mapping[int, int]) -> _Upstreams:
    """Looks up the jobs that exist already. Raises JobNotFound, or InvalidField for a child job."""
    writer, tables = context.writer, context.tables
    wanted = list(dict.fromkeys(packed_job for of_job in outside.values() for packed_job in of_job))
    found = dict(job_table.get_many(writer, wanted))
    upstreams = _Upstreams()
    has_child = any(families.ranges_among(writer, sorted(map(keys.unpack_id, found))))
    for number, of_job in outside.items():
        for place, packed_job in enumerate(of_job):
            if has_child and families.range_of(writer, keys.unpack_id(packed_job)):
                raise InvalidField(
                    "is a child job; depend on its parent instead",
                    field=f"jobs[{number}].dependencies.job_ids[{place}]",
                )
            if packed_job in found:
                continue
            if (job := keys.unpack_id(packed_job)) in removed and job <= context.state.jobs:
                upstreams.outcomes[packed_job] = Outcome(OUTCOMES.get(removed[job], Ended.SKIPPED), 0)
            elif tombstones.find(writer, tombstones.JOB, job):
                upstreams.outcomes[packed_job] = Outcome(Ended.SUCCEEDED, 0)
            else:
                raise JobNotFound(
                    field=f"jobs[{number}].dependencies.job_ids[{place}]", job_id=str(keys.unpack_id(packed_job))
                )
    _refuse_error_steps(context, outside, wanted)
    edge_kinds = dict(writer.get_many(tables.edges, [keys.edges_of(packed_job) for packed_job in wanted]))
    fired: dict[bytes, bytes] = {}
    for packed_job, job_row in found.items():
        edge_kind = edge_kinds.get(keys.edges_of(packed_job)) or edge_kind_of(context, packed_job, job_row)
        if edge_kind == EDGES_RECURRING:
            upstreams.recurring.add(packed_job)
            if job_row[rows.JOB_STATE] in (rows.JOB_CANCELLED, rows.JOB_UPSTREAM_FAILED):
                upstreams.gone.append(packed_job)
        elif job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
            upstreams.outcomes[packed_job] = _outcome_after_cancel(context, packed_job, job_row)
        elif job_row[rows.JOB_STATE] == rows.JOB_UPSTREAM_FAILED or _is_paused_unmet(context, packed_job, job_row):
            upstreams.outcomes[packed_job] = Outcome(Ended.FAILED, 0)
        elif job_row[rows.JOB_STATE] == rows.JOB_FIRED:
            fired[packed_job] = job_row[rows.JOB_LAST_EXECUTION]
    executions = dict(context.executions.get_many(fired.values()))
    for packed_job, execution_key in fired.items():
        ended = OUTCOMES.get(executions[execution_key][rows.EXECUTION_STATUS]) if execution_key in executions else None
        if ended is Ended.SKIPPED:
            upstreams.outcomes[packed_job] = _outcome_after_cancel(context, packed_job, found[packed_job])
        elif ended is not None:
            upstreams.outcomes[packed_job] = Outcome(ended, keys.unpack_id(execution_key))
    return upstreams


def _outcome_after_cancel(context: ApplyContext, packed_job: bytes, job_row: bytes) -> Outcome:
    """Returns the outcome of a cancelled one-off, as its earlier downstreams have it."""
    execution = keys.unpack_id(execution_key := job_row[rows.JOB_LAST_EXECUTION])
    execution_row = context.executions.get(execution_key)
    if execution_row and execution_row[rows.EXECUTION_STATUS] == ExecutionState.CANCELLED:
        if rows.cause_of(execution_row) == execution_pb2.EXECUTION_CAUSE_REPLAY:
            return Outcome(Ended.FAILED, execution)
        skip = context.writer.get(context.tables.skipped, packed_job + execution_row[rows.EXECUTION_SCHEDULED_FOR])
        if skip and rows.SkippedRow.unpack(skip).reason == execution_pb2.SKIP_REASON_START_DEADLINE:
            return Outcome(Ended.MISSED, execution)
    return Outcome(outcome_of_cancelled(context, packed_job), execution)


def _refuse_error_steps(context: ApplyContext, outside: dict[int, list[bytes]], upstreams: list[bytes]) -> None:
    rules = {key: Wait.unpack(wait).rule for key, wait in context.writer.get_many(context.tables.waits, upstreams)}
    for number, of_job in outside.items() if Rule.ANY_FAILED in rules.values() else ():
        for place, packed_job in enumerate(of_job):
            check_upstream_rule(rules.get(packed_job, 0), f"jobs[{number}].dependencies.job_ids[{place}]")


def _is_paused_unmet(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether a one-off was paused while it was UPSTREAM_FAILED.

    Resuming it does not propagate that failure again, so a new downstream must count the failure now.
    """
    if job_row[rows.JOB_STATE] != rows.JOB_BLOCKED_PAUSED:
        return False
    value = context.writer.get(context.tables.waits, packed_job + keys.NO_INSTANCE)
    return value is not None and Instance.unpack(value).state == InstanceState.UNMET


def edge_kind_of(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bytes:
    """Returns EDGES_RECURRING if the job has a schedule or a recurring upstream, and EDGES_ONCE otherwise."""
    if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
        return EDGES_RECURRING
    if context.catalog.profile(job_row[rows.JOB_PROFILE]).depends:
        value = context.writer.get(context.tables.waits, packed_job)
        if value is not None and Wait.unpack(value).recurring:
            return EDGES_RECURRING
    return EDGES_ONCE
