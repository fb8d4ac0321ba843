"""The values of searches: the sort order of job lists, and groups of similar failures."""

from dataclasses import field
from datetime import datetime

from raftsched.client.enums.searches import JobOrder as JobOrder
from raftsched.client.messages import convert
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.frozen import frozen
from raftsched.client.types.values import Execution
from raftsched.v1 import execution_pb2


@frozen(kw_only=True)
class FailedStep:
    """A workflow step that has failures in a FailureGroup."""

    workflow_id: int
    # Empty for a workflow without a name.
    workflow_name: str
    step: str
    # The scheduled time of the step's newest execution in the group.
    scheduled_for: datetime = field(compare=False)


@frozen(kw_only=True)
class FailedWorker:
    """A worker, and the number of executions in a FailureGroup whose last failure was on it."""

    name: str
    count: int


@frozen(kw_only=True)
class FailureGroup:
    """Failures of one task and error class whose messages differ only in values, such as paths and numbers."""

    # Pass this value as the filter `failure_group` to select the group's executions.
    id: str
    error_class: str
    # The shared message, with * for the parts that vary.
    pattern: str
    count: int
    # How many of the `count` failures are dead letters that can be replayed or discarded.
    dead_letters: int
    first_time: datetime
    last_time: datetime
    # The newest execution of the group.
    example: Execution
    # Up to 10 of the affected handlers.
    handlers: tuple[str, ...]
    steps: tuple[FailedStep, ...] = ()
    # The handler. For a shell command, the job's name, its line or its program.
    task: str = ""
    # The line of the example's error that the pattern comes from.
    message: str = ""
    # Up to 10 workers, the one with the most failures first, and the number of all workers with any.
    workers: tuple[FailedWorker, ...] = ()
    worker_count: int = 0
    # Whether a crontab line that begins with `test` or `[` has exited with 1 in silence. Such groups come last.
    is_minor: bool = False


@frozen(kw_only=True)
class Failures:
    """Groups of similar failures, largest first. `complete` is False if the count stopped before the oldest failure."""

    groups: tuple[FailureGroup, ...]
    complete: bool
    # The number of groups, including those beyond the `limit`.
    group_count: int = field(default=0, compare=False)


def group_value(group: execution_pb2.FailureGroup) -> FailureGroup:
    return from_message(FailureGroup, group, example=convert.execution_value(group.example))
