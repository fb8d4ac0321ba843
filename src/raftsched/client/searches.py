"""The order of a search for jobs, and the groups that a search for failures finds."""

from dataclasses import field
from datetime import datetime
from enum import StrEnum

from raftsched.client.messages import convert
from raftsched.client.messages.fields import time_value
from raftsched.client.messages.frozen import frozen
from raftsched.client.values import Execution
from raftsched.v1 import execution_pb2


class JobOrder(StrEnum):
    """The order of a list of jobs."""

    UNSPECIFIED = "UNSPECIFIED"  # the same as OLDEST
    OLDEST = "OLDEST"
    NEWEST = "NEWEST"
    NEXT_RUN = "NEXT_RUN"  # jobs without a next run come last


@frozen(kw_only=True)
class FailedStep:
    """A workflow's step in a FailureGroup."""

    workflow_id: int
    # Empty for a workflow without a name.
    workflow_name: str
    step: str
    # The tick of the step's newest execution in the group.
    scheduled_for: datetime = field(compare=False)


@frozen(kw_only=True)
class FailureGroup:
    """Failures of one error class whose messages differ only in numbers, ids and the like."""

    # The value for the filter `failure_group`.
    id: str
    error_class: str
    # The shared message, with * for the parts that vary.
    pattern: str
    count: int
    # The part of `count` that can be replayed or discarded.
    dead_letters: int
    first_time: datetime
    last_time: datetime
    # The newest execution of the group.
    example: Execution
    # Up to 10.
    handlers: tuple[str, ...]
    steps: tuple[FailedStep, ...] = ()


@frozen(kw_only=True)
class Failures:
    """Groups of failures, the largest first. Unless `complete`, older failures were not counted."""

    groups: tuple[FailureGroup, ...]
    complete: bool


def group_value(group: execution_pb2.FailureGroup) -> FailureGroup:
    return FailureGroup(
        id=group.id,
        error_class=group.error_class,
        pattern=group.pattern,
        count=group.count,
        dead_letters=group.dead_letters,
        first_time=time_value(group.first_time),
        last_time=time_value(group.last_time),
        example=convert.execution_value(group.example),
        handlers=tuple(group.handlers),
        steps=tuple(
            FailedStep(
                workflow_id=one.workflow_id,
                workflow_name=one.workflow_name,
                step=one.step,
                scheduled_for=time_value(one.scheduled_for),
            )
            for one in group.steps
        ),
    )
