"""The result of `Client.health`: an overall verdict, and the problems that were found."""

from datetime import datetime
from enum import StrEnum

from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import cluster_pb2


class Verdict(StrEnum):
    """The overall health. UNKNOWN means that no problem was found, but the check stopped early."""

    UNSPECIFIED = "UNSPECIFIED"
    HEALTHY = "HEALTHY"
    UNHEALTHY = "UNHEALTHY"
    UNKNOWN = "UNKNOWN"


class HealthProblemKind(StrEnum):
    """What a health problem is about.

    * NODE: a member is not connected, or is not serving.
    * ALARM: the cluster has an alarm, such as a full disk.
    * CHANNEL: the latest attempt to deliver a message to an alert channel failed.
    * NO_WORKER, NO_HANDLER: executions wait in a queue that no worker serves, or for a handler that no worker has.
    * FAILING: jobs are being retried, or have a dead letter and no success since.
    * DEAD_LETTERS: executions have failed permanently.
    * ALERT: an alert rule has open alerts.
    * NODE_OVERLOADED: a member cannot keep up with its workers, so more workers would not help.
    """

    UNSPECIFIED = "UNSPECIFIED"
    NODE = "NODE"
    ALARM = "ALARM"
    CHANNEL = "CHANNEL"
    NO_WORKER = "NO_WORKER"
    NO_HANDLER = "NO_HANDLER"
    FAILING = "FAILING"
    DEAD_LETTERS = "DEAD_LETTERS"
    ALERT = "ALERT"
    NODE_OVERLOADED = "NODE_OVERLOADED"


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
    return from_message(ClusterHealth, health)
