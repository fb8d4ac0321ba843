"""The result of `Client.health`: an overall verdict, and the problems that were found."""

from datetime import datetime
from enum import StrEnum

from raftsched.client.messages.fields import enum_value, optional_time
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import cluster_pb2


class Verdict(StrEnum):
    """The overall health. UNKNOWN means that no problem was found, but the check stopped early."""

    UNSPECIFIED = "UNSPECIFIED"
    HEALTHY = "HEALTHY"
    UNHEALTHY = "UNHEALTHY"
    UNKNOWN = "UNKNOWN"


class HealthProblemKind(StrEnum):
    """What a health problem is about."""

    UNSPECIFIED = "UNSPECIFIED"
    NODE = "NODE"
    ALARM = "ALARM"
    CHANNEL = "CHANNEL"
    NO_WORKER = "NO_WORKER"
    NO_HANDLER = "NO_HANDLER"
    FAILING = "FAILING"
    DEAD_LETTERS = "DEAD_LETTERS"
    ALERT = "ALERT"


@frozen(kw_only=True)
class HealthProblem:
    """One problem that the health check found, with a suggested next step.

    The fields from `node` onwards are set where they apply. If the problem covers many jobs, they describe the latest
    failure.
    """

    kind: HealthProblemKind
    # False for a problem that may resolve itself, such as a failure that will be retried.
    severe: bool
    summary: str
    next_step: str
    # A command line that takes the next step or shows more detail; may be empty.
    command: str
    since_time: datetime | None
    # True if the search stopped at `since_time`, so the problem may have begun earlier.
    may_be_older: bool
    node: int | None
    queue: str
    handler: str
    job_id: int | None
    execution_id: int | None
    workflow_id: int | None
    workflow_name: str
    step: str
    channel: str
    error: str


@frozen(kw_only=True)
class ClusterHealth:
    """The health of the nodes and of the jobs. `problems` has at most five entries of each kind."""

    verdict: Verdict
    summary: str
    problems: tuple[HealthProblem, ...]


def health_value(health: cluster_pb2.GetHealthResponse) -> ClusterHealth:
    return ClusterHealth(
        verdict=enum_value(Verdict, cluster_pb2.Verdict.Name, health.verdict, "VERDICT_"),
        summary=health.summary,
        problems=tuple(map(_problem_value, health.problems)),
    )


def _problem_value(one: cluster_pb2.HealthProblem) -> HealthProblem:
    return HealthProblem(
        kind=enum_value(HealthProblemKind, cluster_pb2.HealthProblemKind.Name, one.kind, "HEALTH_PROBLEM_KIND_"),
        severe=one.severe,
        summary=one.summary,
        next_step=one.next_step,
        command=one.command,
        since_time=optional_time(one, "since_time"),
        may_be_older=one.may_be_older,
        node=one.node or None,
        queue=one.queue,
        handler=one.handler,
        job_id=one.job_id or None,
        execution_id=one.execution_id or None,
        workflow_id=one.workflow_id or None,
        workflow_name=one.workflow_name,
        step=one.step,
        channel=one.channel,
        error=one.error,
    )
