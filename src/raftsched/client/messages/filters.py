"""The keyword arguments that choose jobs and executions, for lists and bulk actions."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, TypedDict, TypeVar

from raftsched.client.errors import InvalidField
from raftsched.client.messages.fields import as_span, assign, extend, is_span, member_name, set_labels, set_time
from raftsched.client.values import ExecutionState, JobState
from raftsched.v1 import execution_pb2, job_pb2

F = TypeVar("F", job_pb2.JobFilter, execution_pb2.ExecutionFilter)

ALL_NAMESPACES = "*"
States = ExecutionState | Iterable[ExecutionState]


class _SharedFilter(TypedDict, total=False):
    handler: str
    queue: str
    # Every pair must be on the job.
    labels: Mapping[str, str] | None
    # A part of the job's name, in upper or lower case.
    name_contains: str
    # `name_contains` also looks at "workflow / step" of workflows' steps.
    search_steps: bool


class JobFilter(_SharedFilter, total=False):
    """A job must match every argument that is given."""

    # The client's namespace when empty; "*" stands for all.
    namespace: str
    state: JobState | None
    # The state of the job's newest execution, or several to choose from.
    last_outcome: States | None
    # Only jobs with a cron or an interval, and jobs that follow them.
    recurring: bool


class FailureConditions(_SharedFilter, total=False):
    """The arguments of DeadLetterFilter apart from the namespace."""

    # An id or a name.
    job: int | str | None
    # Bounds on Execution.change_time; `until` is excluded. A timedelta, or seconds, count back from now.
    since: datetime | timedelta | float | None
    until: datetime | timedelta | float | None
    # With or without its module.
    error_class: str
    error_contains: str
    failure_group: str


class DeadLetterFilter(FailureConditions, total=False):
    """A dead letter must match every argument that is given."""

    # The client's namespace when empty; "*" stands for all.
    namespace: str


class ExecutionFilter(DeadLetterFilter, total=False):
    """An execution must match every argument that is given."""

    state: States | None
    # Leaves out dead letters that were replayed or discarded.
    unresolved: bool


def job_filter(where: JobFilter, namespace: str = "default") -> job_pb2.JobFilter:
    """`namespace` serves where the filter names none. Raises InvalidField."""
    message = job_pb2.JobFilter()
    for name, value in _given(where, JobFilter.__optional_keys__, namespace).items():
        if name == "state":
            assign(message, name, f"JOB_STATE_{member_name(JobState, value, name)}")
        elif name == "last_outcome":
            extend(message, "last_outcomes", _states(value, "RUN_OUTCOME_", name))
        elif name == "labels":
            set_labels(message, value)
        else:
            assign(message, name, value)
    return message


def execution_filter(where: DeadLetterFilter, namespace: str = "default") -> execution_pb2.ExecutionFilter:
    """`namespace` serves where the filter names neither a namespace nor a job's id. Raises InvalidField."""
    message = execution_pb2.ExecutionFilter()
    if isinstance(where.get("job"), int):
        namespace = ALL_NAMESPACES
    for name, value in _given(where, ExecutionFilter.__optional_keys__, namespace).items():
        if name == "state":
            extend(message, "states", _states(value, "EXECUTION_STATE_", name))
        elif name == "job":
            if not value:
                raise InvalidField(f"{value!r} is neither the id nor the name of a job", field=name)
            assign(message, "job_name" if isinstance(value, str) else "job_id", value, name)
        elif name in ("since", "until"):
            time = datetime.now(UTC) - as_span(value, name) if is_span(value) else value
            set_time(getattr(message, name), time, name)
        elif name == "labels":
            set_labels(message, value)
        else:
            assign(message, name, value)
    return message


def whole_filter(build: Callable[[Any, str], F], where: Mapping[str, Any], namespace: str, *, takes_all: bool) -> F:
    """Builds the filter of a change with `job_filter` or `execution_filter`. Raises InvalidField.

    A message cannot tell an empty value from none, so an empty value would widen the change. None stands for no value.
    """
    if not (namespace if where.get("namespace") is None else where["namespace"]):
        raise InvalidField(f"is empty; name one, or {ALL_NAMESPACES!r} for all", field="namespace")
    if where.get("recurring") is False:
        raise InvalidField("False does not choose the one-off jobs; leave it out to take both kinds", field="recurring")
    # An iterator can be read only once.
    where = {name: list(value) if isinstance(value, Iterator) else value for name, value in where.items()}
    message = build(where, namespace)
    given = [name for name, value in where.items() if name != "namespace" and value is not None and value is not False]
    empty = [name for name in given if not build({name: where[name]}, ALL_NAMESPACES).ListFields()]
    # The cluster refuses a filter without any condition, and asks for `all`.
    if empty and (takes_all or empty != given):
        raise InvalidField("is empty; give a value, or leave the argument out", field=empty[0])
    return message


def _given(where: Mapping[str, Any], known: frozenset[str], namespace: str) -> dict[str, Any]:
    if unknown := where.keys() - known:
        raise InvalidField(f"is not a filter; the filters are {', '.join(sorted(known))}", field=min(unknown))
    namespace = where.get("namespace") or namespace
    given = {name: value for name, value in where.items() if value is not None}
    return given | {"namespace": "" if namespace == ALL_NAMESPACES else namespace}


def _states(value: Any, prefix: str, field: str) -> list[str]:
    states = value if isinstance(value, Iterable) and not isinstance(value, str) else [value]
    return [prefix + member_name(ExecutionState, state, field) for state in states]
