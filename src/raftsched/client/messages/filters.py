"""The filter arguments of listings and bulk actions, and their conversion to protobuf filters."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, TypedDict, TypeVar
from uuid import UUID

from raftsched.client.errors import InvalidField
from raftsched.client.messages.fields import as_duration, assign, extend, is_duration, member_name, set_labels, set_time
from raftsched.client.types.values import ExecutionState, JobState
from raftsched.v1 import execution_pb2, job_pb2

F = TypeVar("F", job_pb2.JobFilter, execution_pb2.ExecutionFilter)

ALL_NAMESPACES = "*"
States = ExecutionState | Iterable[ExecutionState]
Arguments = Mapping[str, str | int | float | Decimal | UUID | Enum]


class _SharedFilter(TypedDict, total=False):
    # The payload must have all of these arguments, with exactly these values: `{"order_id": 4711}`. A name may be a
    # path, such as "order.id", or a position, such as "0". Both 4711 and "4711" match the number and the string. A
    # text in double quotes, such as `json.dumps` returns, matches only a string.
    arguments: Arguments | None
    handler: str
    queue: str
    # The job must have all of these labels.
    labels: Mapping[str, str] | None
    # A case-insensitive substring of the job's name.
    name_contains: str
    # Makes `name_contains` also match the text "workflow / step" of a workflow's steps.
    search_steps: bool
    # A case-insensitive substring of the job's name, step title, handler, job key or payload. Escapes in JSON are
    # decoded first, and `order_id=4711` also matches `"order_id": 4711`.
    text: str
    # Like `text`, for the payload only. An execution matches by the payload that it runs with.
    payload_contains: str
    # The exact job key.
    key: str
    # Selects the direct children of the job with this id.
    parent_job_id: int | None


class JobFilter(_SharedFilter, total=False):
    """The keyword arguments that filter jobs. A job must match every argument that is given."""

    # Empty means the client's namespace, and "*" means all namespaces.
    namespace: str
    state: JobState | None
    # The state of the job's newest execution. If several states are given, any of them matches. FAILED includes
    # DEAD_LETTER, and RUNNING includes LEASED.
    last_outcome: States | None
    # Selects the jobs whose newest execution waits for its retry. Use it instead of `last_outcome`.
    retrying: bool
    # Selects only cron and interval jobs, and their downstream jobs.
    recurring: bool


class FailureConditions(_SharedFilter, total=False):
    """The arguments of DeadLetterFilter apart from the namespace."""

    # A job's id or name.
    job: int | str | None
    # `since` and the exclusive `until` bound the time of the execution's latest event, `Execution.change_time`. A
    # timedelta or a number of seconds counts back from now.
    since: datetime | timedelta | float | None
    until: datetime | timedelta | float | None
    # The exception's class name, with or without its module.
    error_class: str
    error_contains: str
    # The id of a group of similar failures, from `Client.failures`.
    failure_group: str


class DeadLetterFilter(FailureConditions, total=False):
    """The keyword arguments that filter dead letters. A dead letter must match every argument that is given."""

    # Empty means the client's namespace, and "*" means all namespaces.
    namespace: str


class ExecutionFilter(DeadLetterFilter, total=False):
    """The keyword arguments that filter executions. An execution must match every argument that is given."""

    # Any of these states matches. FAILED includes DEAD_LETTER, and RUNNING includes LEASED.
    state: States | None
    # Selects the executions that have failed, and wait for their retry. Use it instead of `state`.
    retrying: bool
    # Excludes dead letters that were replayed or discarded.
    unresolved: bool


def job_filter(where: JobFilter, namespace: str = "default") -> job_pb2.JobFilter:
    """Builds a job filter. `namespace` is used if `where` has none. Raises InvalidField."""
    message = job_pb2.JobFilter()
    for name, value in _given(where, JobFilter.__optional_keys__, namespace).items():
        if name == "state":
            assign(message, name, f"JOB_STATE_{member_name(JobState, value, name)}")
        elif name == "last_outcome":
            extend(message, "last_outcomes", _states(value, "RUN_OUTCOME_", name))
        elif name == "labels":
            set_labels(message, value)
        elif name == "arguments":
            _set_arguments(message, value)
        else:
            assign(message, name, value)
    return message


def execution_filter(where: DeadLetterFilter, namespace: str = "default") -> execution_pb2.ExecutionFilter:
    """Builds an execution filter. Raises InvalidField.

    `namespace` is used only if `where` has neither a namespace nor a job id.
    """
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
            time = datetime.now(UTC) - as_duration(value, name) if is_duration(value) else value
            set_time(getattr(message, name), time, name)
        elif name == "labels":
            set_labels(message, value)
        elif name == "arguments":
            _set_arguments(message, value)
        else:
            assign(message, name, value)
    return message


def bulk_filter(build: Callable[[Any, str], F], where: Mapping[str, Any], namespace: str, *, takes_all: bool) -> F:
    """Builds the filter of a bulk action with `build`, and raises InvalidField for an argument with an empty value.

    Protobuf cannot distinguish an empty value from an unset one. `queue=""` would therefore silently widen the action
    to all queues. None means that the argument is not given. `takes_all` is the action's `all` flag, with which the
    caller confirms a filter without conditions.
    """
    if not (namespace if where.get("namespace") is None else where["namespace"]):
        raise InvalidField(f"is empty; name one, or {ALL_NAMESPACES!r} for all", field="namespace")
    if where.get("recurring") is False:
        raise InvalidField("False does not choose the one-off jobs; leave it out to take both kinds", field="recurring")
    # Materialize iterators, because each value is converted twice.
    where = {name: list(value) if isinstance(value, Iterator) else value for name, value in where.items()}
    message = build(where, namespace)
    given = [name for name, value in where.items() if name != "namespace" and value is not None and value is not False]
    empty = [name for name in given if not build({name: where[name]}, ALL_NAMESPACES).ListFields()]
    # If every condition is empty and `all` is not set, the cluster rejects the filter itself, and suggests `all`.
    if empty and (takes_all or empty != given):
        raise InvalidField("is empty; give a value, or leave the argument out", field=empty[0])
    if not (message.namespace or isinstance(where.get("job"), int)):
        message.namespace = ALL_NAMESPACES
    return message


def _given(where: Mapping[str, Any], known: frozenset[str], namespace: str) -> dict[str, Any]:
    if unknown := where.keys() - known:
        raise InvalidField(f"is not a filter; the filters are {', '.join(sorted(known))}", field=min(unknown))
    namespace = where.get("namespace") or namespace
    given = {name: value for name, value in where.items() if value is not None}
    return given | {"namespace": "" if namespace == ALL_NAMESPACES else namespace}


def _set_arguments(message: F, arguments: object) -> None:
    if not isinstance(arguments, Mapping) or not all(isinstance(name, str) for name in arguments):
        raise InvalidField('must map names to values, as in {"order_id": 4711} or {"0": 4711}', field="arguments")
    for name, given in arguments.items():
        value = given.value if isinstance(given, Enum) else given
        # None is refused because it usually comes from a lookup that has failed.
        if not isinstance(value, str | int | float | Decimal | UUID):
            advice = 'give a number, or a text as the payload has it, such as "null"; a name may be a path: "order.id"'
            raise InvalidField(f"cannot be a {type(value).__name__}; {advice}", field=f"arguments[{name}]")
        try:
            message.arguments[name] = str(value).lower() if isinstance(value, bool) else str(value)
        except ValueError as error:
            raise InvalidField("must be valid Unicode text of a usual length", field="arguments") from error


def _states(value: Any, prefix: str, field: str) -> list[str]:
    states = value if isinstance(value, Iterable) and not isinstance(value, str) else [value]
    return [prefix + member_name(ExecutionState, state, field) for state in states]
