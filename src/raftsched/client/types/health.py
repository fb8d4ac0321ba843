"""The result of `Client.health`: an overall verdict, and the problems that were found."""

from datetime import datetime, timedelta

from raftsched.client.enums.health import HealthProblemKind as HealthProblemKind
from raftsched.client.enums.health import Verdict as Verdict
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import cluster_pb2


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
    worker: str = ""


@frozen(kw_only=True)
class DiskForecast:
    """When a node's disk will be full."""

    node: int
    disk_bytes: int
    state_bytes: int
    # What the state may still gain before the disk is down to its reserve.
    room_bytes: int
    # The lasting growth, and the time over which it was measured; None in the node's first minute.
    growth_bytes_per_day: int
    observed: timedelta | None
    # None if retention or the size budget ends the growth first.
    full_time: datetime | None
    # The retention settings that would fit; None where a change would not help.
    fitting_max_age: timedelta | None
    fitting_request_ids: timedelta | None
    fitting_audit_age: timedelta | None


@frozen(kw_only=True)
class Storage:
    """The size budget of the state, and the forecast for the disks."""

    summary: str
    budget_bytes: int | None
    # The budget has removed successes that fired until this time; None if it has not shortened the history.
    evicted_until_time: datetime | None
    disks: tuple[DiskForecast, ...]


@frozen(kw_only=True)
class ClusterHealth:
    """The health of the nodes and of the jobs. `problems` has at most five entries of each kind."""

    verdict: Verdict
    summary: str
    problems: tuple[HealthProblem, ...]
    # None if the node is not serving.
    storage: Storage | None = None


def health_value(health: cluster_pb2.GetHealthResponse) -> ClusterHealth:
    return from_message(ClusterHealth, health)
