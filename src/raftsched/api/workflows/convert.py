"""Validates a requested workflow, and converts it to the CreateJobs command that registers one job per step.

A workflow is an acyclic graph of steps, which the API calls nodes. The *roots* are the steps without upstreams, and
only they have schedules. `api/jobs/convert.py` converts each step's job.
"""

from collections.abc import Sequence

from raftsched.api.calls.field_paths import within
from raftsched.api.jobs.convert import CommandBuilder
from raftsched.api.jobs.dependencies import WaitsFor, check_count, checked_rule
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.inputs.timing import is_hashed_cron, resolve_hashed
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.dag import check_upstream_rule, topological_order, upstream_positions
from raftsched.model.errors import InvalidField, RaftschedError
from raftsched.state.rules.occurrences.calendars import FindCalendar
from raftsched.v1 import job_pb2, workflow_pb2

_RECURRING = ("cron", "interval")


def create_workflow_command(
    nodes: Sequence[workflow_pb2.WorkflowNode],
    request_id: str,
    now_ms: int,
    find_calendar: FindCalendar = no_calendar,
    *,
    takes_over: bool = False,
    may_have_ended: bool = False,
    checks_weekdays: bool = True,
    level: int = levels.HIGHEST,
) -> command_pb2.Command:
    """Returns the command that atomically registers a job for each step, under the idempotency key `request_id`.

    The key is scoped to the namespace of the first step's job. `now_ms` is this node's clock. `takes_over` says that
    the workflow replaces an earlier one, whose ticks it must not run again. `may_have_ended` accepts a schedule that
    has no tick left before its end time. Raises InvalidField, DependencyCycle and UnknownNode, with field paths that
    start with "nodes".
    """
    validate.check_request_id(request_id)
    names, upstreams = check_graph(nodes)
    builder = CommandBuilder(
        now_ms,
        find_calendar,
        takes_over=takes_over,
        may_have_ended=may_have_ended,
        checks_weekdays=checks_weekdays,
        level=level,
    )
    for number, node in enumerate(nodes):
        waits_for = None
        if upstreams[number]:
            waits_for = WaitsFor(upstreams[number], checked_rule(node.rule, f"nodes[{number}].rule"))
        elif node.rule:
            raise InvalidField("needs depends_on; leave it unset", field=f"nodes[{number}].rule")
        try:
            builder.add(node.job, waits_for)
        except RaftschedError as error:
            error.field = f"nodes[{number}].job.{error.field}"
            raise
    return builder.finish(nodes[0].job.namespace or DEFAULT_NAMESPACE, request_id, nodes=names)


def check_graph(nodes: Sequence[workflow_pb2.WorkflowNode]) -> tuple[list[str], list[list[int]]]:
    """Validates the step names, dependencies and roots. Returns the names, and each step's upstreams by position.

    An `H` in a cron expression stands for a value that is derived from the job's name, so it could differ between
    roots. But all roots must tick together. If there are several, this therefore replaces each `H`, in place, by its
    value for the root whose step name sorts first.
    """
    if not nodes:
        raise InvalidField("at least one step is required", field="nodes")
    if len(nodes) > limits.WORKFLOW_MAX_NODES:
        raise InvalidField(
            f"{len(nodes):,} are too many; at most {limits.WORKFLOW_MAX_NODES:,} are allowed",
            field="nodes",
            limit=str(limits.WORKFLOW_MAX_NODES),
        )
    names = _names(nodes)
    upstreams = _upstreams(nodes, names)
    for number, positions in enumerate(upstreams):
        for place, position in enumerate(positions):
            check_upstream_rule(nodes[position].rule, f"nodes[{number}].depends_on[{place}]")
    _check_roots(nodes)
    _share_hashed(nodes)
    return names, upstreams


def _names(nodes: Sequence[workflow_pb2.WorkflowNode]) -> list[str]:
    first: dict[str, int] = {}
    for number, node in enumerate(nodes):
        validate.check_node_name(node.name, f"nodes[{number}].name")
        if first.setdefault(node.name, number) != number:
            raise InvalidField(
                f"{node.name!r} is the name of nodes[{first[node.name]}] already", field=f"nodes[{number}].name"
            )
    return list(first)


def _upstreams(nodes: Sequence[workflow_pb2.WorkflowNode], names: Sequence[str]) -> list[list[int]]:
    """Returns the positions of each step's upstreams.

    Raises an error for an unknown step, a cycle or too many edges.
    """
    total = 0
    for number, node in enumerate(nodes):
        field = f"nodes[{number}].depends_on"
        check_count(len(node.depends_on), field)
        if len(set(node.depends_on)) != len(node.depends_on):
            raise InvalidField("names a step twice", field=field)
        total += len(node.depends_on)
    if total > limits.EDGES_MAX_COUNT:
        raise InvalidField(
            f"the steps have {total:,} dependencies together; at most {limits.EDGES_MAX_COUNT:,} are allowed",
            field="nodes",
            limit=str(limits.EDGES_MAX_COUNT),
        )
    upstreams = upstream_positions(names, [node.depends_on for node in nodes], "nodes")
    topological_order(upstreams, names, "nodes")
    return upstreams


def _check_roots(nodes: Sequence[workflow_pb2.WorkflowNode]) -> None:
    """Raises InvalidField unless exactly the roots have schedules: all one-off, or all the same cron or interval."""
    first: tuple[str, job_pb2.Job] | None = None
    for number, node in enumerate(nodes):
        kind, field = node.job.WhichOneof("schedule"), f"nodes[{number}].job"
        if kind == "dependencies":
            raise InvalidField("does not apply in a workflow; name steps in depends_on", field=f"{field}.dependencies")
        if node.depends_on:
            if kind is not None:
                raise InvalidField("does not apply to a step with depends_on; leave it unset", field=f"{field}.{kind}")
            continue
        if kind is None:
            raise InvalidField(
                "unset; the roots of a workflow have a run_at or delay, or all the same cron or interval",
                field=f"{field}.schedule",
            )
        if first is None:
            first = node.name, node.job
        elif kind in _RECURRING or first[1].WhichOneof("schedule") in _RECURRING:
            schedule, wanted = ((getattr(job, kind), job.start_delay, job.end_delay) for job in (node.job, first[1]))
            if first[1].WhichOneof("schedule") != kind or schedule != wanted:
                raise InvalidField(
                    f"differs from that of the root {first[0]!r}; a tick of one schedule runs the whole workflow",
                    field=f"{field}.{kind}",
                )


def _share_hashed(nodes: Sequence[workflow_pb2.WorkflowNode]) -> None:
    roots = [number for number, node in enumerate(nodes) if not node.depends_on]
    first, *others = sorted(roots, key=lambda number: nodes[number].name)
    if not others or not is_hashed_cron(nodes[first].job.cron):
        return
    with within(f"nodes[{first}].job"):
        resolve_hashed(nodes[first].job)
    for number in others:
        nodes[number].job.cron.CopyFrom(nodes[first].job.cron)
