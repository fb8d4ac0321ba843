"""Validates the job and execution filters of list calls and bulk actions.

A filter with an unknown namespace, queue or handler is rejected, instead of matching nothing, because it is probably a
typo.
"""

import copy
import re
from collections.abc import Mapping, MutableSequence
from typing import Any, TypeVar

from raftsched.api.jobs.names import id_of
from raftsched.inputs import validate
from raftsched.model import limits, payload_arguments
from raftsched.model.errors import InvalidField, JobNotFound
from raftsched.model.failure_groups import GROUP_ID_LENGTH
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.jobs import interned_id, jobs_of_name
from raftsched.state.queries.search import contents
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.v1.execution_pb2 import ExecutionFilter
from raftsched.v1.job_pb2 import JobFilter, JobState

_Filter = TypeVar("_Filter", JobFilter, ExecutionFilter)

ERROR_PART_MAX_LENGTH = 1_000
PHRASE_MAX_LENGTH = 200
_MAX_ARGUMENTS = 10
_ARGUMENT_VALUE_MAX_LENGTH = 1_000
_MAX_STATES = 100
# Whoever asks for the first of these states means the second too.
_IMPLIED_STATES: dict[int, int] = {
    ExecutionState.FAILED: ExecutionState.DEAD_LETTER,
    ExecutionState.RUNNING: ExecutionState.LEASED,
}
_GROUP_ID = re.compile(rf"[0-9a-f]{{{GROUP_ID_LENGTH}}}")


def check_job_filter(wanted: JobFilter) -> None:
    """Raises InvalidField if a job filter is malformed."""
    _check_shared(wanted)
    if wanted.state not in JobState.values():
        names = ", ".join(sorted(JobState.keys()[1:], key=JobState.Value))
        raise InvalidField(f"{wanted.state} is not a state; the states are {names}", field="filter.state")
    _check_states(wanted, "filter.last_outcomes")


def check_execution_filter(wanted: ExecutionFilter) -> None:
    """Raises InvalidField if an execution filter is malformed."""
    _check_shared(wanted)
    _check_states(wanted, "filter.states")
    since_ms = validate.timestamp_ms(wanted.since, "filter.since")
    until_ms = validate.timestamp_ms(wanted.until, "filter.until")
    if wanted.HasField("since") and wanted.HasField("until") and until_ms < since_ms:
        raise InvalidField("must not be before `since`", field="filter.until")
    validate.check_text(wanted.error_class, limits.ERROR_CLASS_MAX_LENGTH, "filter.error_class")
    if len(wanted.error_contains) > ERROR_PART_MAX_LENGTH:
        raise InvalidField(f"at most {ERROR_PART_MAX_LENGTH:,} characters are allowed", field="filter.error_contains")
    if wanted.failure_group and not _GROUP_ID.fullmatch(wanted.failure_group):
        raise InvalidField(
            f"must be the id of a failure group: {GROUP_ID_LENGTH} characters of [0-9a-f]", field="filter.failure_group"
        )
    if wanted.job_name:
        validate.check_job_name(wanted.job_name, "filter.job_name")
        if wanted.job_id:
            raise InvalidField("give either the job's id or its name", field="filter.job_name")


def resolved_job_filter(view: View, wanted: JobFilter) -> JobFilter:
    """Returns a copy of a validated filter, with its `matched_states`. Raises UnknownName and JobNotFound."""
    return _resolved(view, wanted)


def resolved_execution_filter(view: View, wanted: ExecutionFilter) -> ExecutionFilter:
    """Returns a copy of a validated filter, with its `matched_states`, and the job's id in place of its name.

    The name is kept if that job has replaced earlier jobs with the same name, so that their executions match too.
    Raises UnknownName and JobNotFound.
    """
    resolved = _resolved(view, wanted)
    if wanted.job_name:
        job = id_of(view, wanted.namespace, wanted.job_name, "filter.job_name")
        if jobs_of_name(view, wanted.namespace, wanted.job_name) == {job}:
            resolved.job_id, resolved.job_name = job, ""
    elif wanted.job_id and job_table.get(view, keys.pack_id(wanted.job_id)) is None:
        raise JobNotFound(field="filter.job_id", job_id=str(wanted.job_id))
    return resolved


def matched_states(wanted: JobFilter | ExecutionFilter) -> list[int]:
    """Returns exactly the states of executions, or of last runs, that a request's filter matches. Empty means any."""
    if wanted.retrying:
        return [ExecutionState.FAILED]
    states = _states(wanted)
    return [*dict.fromkeys([*states, *(_IMPLIED_STATES.get(state, state) for state in states)])]


def _resolved(view: View, wanted: _Filter) -> _Filter:
    _check_known(view, wanted)
    resolved = copy.deepcopy(wanted)
    resolved.retrying = False
    if states := matched_states(wanted):
        _states(resolved)[:] = states
    return resolved


def _states(wanted: JobFilter | ExecutionFilter) -> MutableSequence[Any]:
    return wanted.last_outcomes if isinstance(wanted, JobFilter) else wanted.states


def _check_shared(wanted: JobFilter | ExecutionFilter) -> None:
    if wanted.namespace:
        validate.check_namespace(wanted.namespace, "filter.namespace")
    if wanted.handler:
        validate.check_handler(wanted.handler, "filter.handler")
    if wanted.queue:
        validate.check_queue(wanted.queue, "filter.queue")
    if wanted.name_contains:
        validate.check_job_name(wanted.name_contains, "filter.name_contains")
    for field in ("text", "payload_contains"):
        if len(getattr(wanted, field)) > PHRASE_MAX_LENGTH:
            raise InvalidField(f"at most {PHRASE_MAX_LENGTH} characters are allowed", field=f"filter.{field}")
    _check_arguments(wanted.arguments)
    if wanted.HasField("command_queues") and not contents.reads_payloads(wanted):
        raise InvalidField("needs `text`, `payload_contains` or `arguments`", field="filter.command_queues")
    validate.check_text(wanted.key, limits.JOB_KEY_MAX_LENGTH, "filter.key")
    if len(wanted.labels) > limits.LABELS_MAX_COUNT:
        raise InvalidField(f"at most {limits.LABELS_MAX_COUNT} labels are allowed", field="filter.labels")
    for key, value in wanted.labels.items():
        validate.check_label(key, value, "filter.labels")


def _check_arguments(arguments: Mapping[str, str]) -> None:
    # The node logs an error's field, so that must not quote the request.
    field = "filter.arguments"
    if len(arguments) > _MAX_ARGUMENTS:
        raise InvalidField(f"at most {_MAX_ARGUMENTS} arguments are allowed", field=field)
    for name, text in arguments.items():
        if not 0 < len(name) <= PHRASE_MAX_LENGTH:
            raise InvalidField(f"a name needs 1 to {PHRASE_MAX_LENGTH} characters, as in order_id=4711", field=field)
        if not text:
            raise InvalidField(f'{name!r} has no value; give one, or "" in quotes for an empty string', field=field)
        if len(text) > _ARGUMENT_VALUE_MAX_LENGTH:
            raise InvalidField(f"a value may have at most {_ARGUMENT_VALUE_MAX_LENGTH:,} characters", field=field)
        try:
            payload_arguments.Value(text)
        except ValueError:
            message = f'the value of {name!r} begins with a quote, so it must be a JSON string, such as "4711"'
            raise InvalidField(message, field=field) from None


def _check_states(wanted: JobFilter | ExecutionFilter, field: str) -> None:
    states = _states(wanted)
    if states and wanted.retrying:
        raise InvalidField("cannot be combined with `retrying`; give only one of them", field=field)
    if len(states) > _MAX_STATES or not set(states) <= set(ExecutionState):
        raise InvalidField(f"must be some of {', '.join(state.name for state in ExecutionState)}", field=field)


def _check_known(view: View, wanted: JobFilter | ExecutionFilter) -> None:
    interned_id(view, keys.NAMESPACE, wanted.namespace, "filter.namespace")
    interned_id(view, keys.QUEUE, wanted.queue, "filter.queue")
    interned_id(view, keys.HANDLER, wanted.handler, "filter.handler")
    if (parent := wanted.parent_job_id) and job_table.get(view, keys.pack_id(parent)) is None:
        raise JobNotFound(field="filter.parent_job_id", job_id=str(parent))
