"""A cluster and its nodes as plain values, with aware datetimes in UTC."""

from datetime import datetime, timedelta
from enum import StrEnum

from raftsched.client.messages.frozen import frozen


class NodeHealth(StrEnum):
    """SERVING, or the reason why a node does not serve."""

    UNSPECIFIED = "UNSPECIFIED"
    SERVING = "SERVING"
    NO_QUORUM = "NO_QUORUM"
    DRAINING = "DRAINING"
    DIVERGED = "DIVERGED"
    NOT_A_MEMBER = "NOT_A_MEMBER"
    JOINING = "JOINING"
    BEHIND = "BEHIND"
    STALLED = "STALLED"


class NodeRole(StrEnum):
    """A voter counts towards the quorum. A learner is still catching up."""

    UNSPECIFIED = "UNSPECIFIED"
    VOTER = "VOTER"
    LEARNER = "LEARNER"


@frozen(kw_only=True)
class NodeStatus:
    """A member of the cluster, as the answering node sees it."""

    id: int
    address: str
    connected: bool
    # Highest log entry known to be on it; only the leader knows, else 0.
    match_index: int
    role: NodeRole
    # The release of the node; empty where the answering node does not know it.
    version: str = ""
    # The URL of the node's REST API and dashboard; empty if it has none, or the answering node does not know it.
    http_url: str = ""


@frozen(kw_only=True)
class QueueStatus:
    """A queue, with its numbers of ready executions and of workers."""

    name: str
    ready: int
    workers: int


@frozen(kw_only=True)
class WorkerStatus:
    """A worker's session."""

    session: int
    name: str
    queues: tuple[str, ...]
    leased: int
    expire_time: datetime | None
    # Empty: it names none, as workers of 0.1.0, or the cluster is at level 1.
    handlers: tuple[str, ...] = ()
    # The worker was told to stop and is finishing its running handlers.
    draining: bool = False


class AlarmKind(StrEnum):
    """The cause of an alarm."""

    UNSPECIFIED = "UNSPECIFIED"
    CLOCK = "CLOCK"  # a clock is off, or the replicated clock was set back in the last hour
    DEAD_LETTERS = "DEAD_LETTERS"  # more than the quota; none is ever dropped
    DISK = "DISK"  # that of the node that answers is nearly full
    NODE_BEHIND = "NODE_BEHIND"  # a member keeps the level from rising, or is too old for it
    NO_NEW_WORK = "NO_NEW_WORK"  # calls that add work fail with DisksNearlyFull


@frozen(kw_only=True)
class Alarm:
    """A condition that needs an operator. The message is for people."""

    kind: AlarmKind
    message: str


@frozen(kw_only=True)
class Kept:
    """Rows that are kept beside jobs and executions until their time is over."""

    skipped_ranges: int
    attempts: int
    request_ids: int
    dedup_keys: int
    # Workers' sessions, open and closed.
    sessions: int


@frozen(kw_only=True)
class ClusterStatus:
    """One node's view of the cluster."""

    node: int
    # None when it knows of none.
    leader: int | None
    has_quorum: bool
    term: int
    commit_index: int
    applied_index: int
    first_log_index: int
    state_digest: str
    replicated_clock: datetime | None
    version: str
    nodes: tuple[NodeStatus, ...]
    # shard_owners[i] is the node that dispatches shard i.
    shard_owners: tuple[int, ...]
    queues: tuple[QueueStatus, ...]
    workers: tuple[WorkerStatus, ...]
    jobs: int
    executions: int
    dead_letters: int
    # None when nothing waits.
    oldest_due_time: datetime | None
    health: NodeHealth
    cluster_id: str
    time_zone_database: str
    alarms: tuple[Alarm, ...]
    kept: Kept
    # The level of this node's state, and the highest level that its release runs.
    level: int = 1
    highest_level: int = 1
    # A sentence for each member that keeps the level from rising.
    level_held_back_by: tuple[str, ...] = ()
    # How far the replicated clock is ahead of the nodes' clocks; None up to 2 s.
    clock_ahead: timedelta | None = None
    # The time to which the replicated clock was last set back, and by how much.
    clock_set_back_time: datetime | None = None
    clock_set_back_by: timedelta | None = None
    # A sentence for each risk of this node that is no alarm, such as listening without TLS.
    warnings: tuple[str, ...] = ()
    # The members from which this node must hear before its new disk can count.
    waits_for: tuple[int, ...] = ()
