"""The values that describe the status of a cluster, its nodes and its workers."""

from datetime import datetime, timedelta
from enum import StrEnum

from raftsched.client.access import AccessMode
from raftsched.client.messages.frozen import frozen


class NodeHealth(StrEnum):
    """Whether a node is serving and, if not, why.

    * NO_QUORUM: the node cannot reach a quorum.
    * DRAINING: the node is shutting down.
    * DIVERGED: the node's state differs from the quorum's, and must be rebuilt from the other nodes.
    * NOT_A_MEMBER: the node was removed from the cluster, or has not been added yet.
    * JOINING: the node is new or has lost its log, and still lacks committed changes.
    * BEHIND: the node has not caught up with the leader yet, or lags by more than 3 s.
    * STALLED: the node's disk or its Raft thread has hung for more than 3 s.
    """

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
    """A member's role in Raft. A VOTER counts towards the quorum. A LEARNER is still catching up, and does not vote."""

    UNSPECIFIED = "UNSPECIFIED"
    VOTER = "VOTER"
    LEARNER = "LEARNER"


@frozen(kw_only=True)
class NodeStatus:
    """A member of the cluster, as seen by the node that responded."""

    id: int
    address: str
    connected: bool
    # The highest log index known to be replicated on the member. It is 0 unless the responding node is the leader.
    match_index: int
    role: NodeRole
    # The member's release; empty if the responding node does not know it.
    version: str = ""
    # The URL of the member's REST API and dashboard; empty if it has none, or the responding node does not know it.
    http_url: str = ""


@frozen(kw_only=True)
class QueueStatus:
    """A queue, with its numbers of ready executions and of workers."""

    name: str
    ready: int
    workers: int


@frozen(kw_only=True)
class WorkerStatus:
    """A connected worker, identified by its session. `leased` is the number of executions that it has leased."""

    session: int
    name: str
    queues: tuple[str, ...]
    leased: int
    expire_time: datetime | None
    # Empty if the worker accepts any handler, as workers of 0.1.0 do, or if the cluster is at level 1.
    handlers: tuple[str, ...] = ()
    # Whether the worker is shutting down and finishing its running handlers.
    draining: bool = False


class AlarmKind(StrEnum):
    """The cause of an alarm."""

    UNSPECIFIED = "UNSPECIFIED"
    CLOCK = "CLOCK"  # A node's clock is wrong, or the replicated clock is ahead or was set back in the last hour.
    DEAD_LETTERS = "DEAD_LETTERS"  # There are more dead letters than the quota allows. None is ever dropped.
    DISK = "DISK"  # The disk of the responding node is nearly full.
    # A member blocks the upgrade to the next level, or its release is too old for the current level.
    NODE_BEHIND = "NODE_BEHIND"
    NO_NEW_WORK = "NO_NEW_WORK"  # Disks are so full that calls that add work fail with DisksNearlyFull.


@frozen(kw_only=True)
class Alarm:
    """A condition that needs an operator's attention, with a human-readable message."""

    kind: AlarmKind
    message: str


@frozen(kw_only=True)
class Kept:
    """Counts of the auxiliary records that the cluster stores until they expire, besides jobs and executions."""

    skipped_ranges: int
    attempts: int
    request_ids: int
    dedup_keys: int
    # Worker sessions, both open and closed.
    sessions: int


class PortCallers(StrEnum):
    """What a caller needs in order to use a port."""

    UNSPECIFIED = "UNSPECIFIED"
    ANYONE = "ANYONE"
    ROLE = "ROLE"  # A role, which a token, a certificate or a person may have.
    CERTIFICATE = "CERTIFICATE"  # A certificate from the node's CA.
    CERTIFICATE_AND_ROLE = "CERTIFICATE_AND_ROLE"
    CLUSTER_SECRET = "CLUSTER_SECRET"


@frozen(kw_only=True)
class Port:
    """The protection of one port. `loopback` means that other machines cannot reach it."""

    encrypted: bool
    callers: PortCallers
    loopback: bool


@frozen(kw_only=True)
class NodePorts:
    """A member's ports. All are None if the member is not connected, or runs a release before 0.4.0."""

    node: int
    client: Port | None
    peer: Port | None
    # Also None if the member has no HTTP port.
    http: Port | None
    # Whether the member has a cluster secret, even if it still admits nodes without one.
    has_cluster_secret: bool


class ProtectionState(StrEnum):
    """Whether a cluster is protected."""

    UNSPECIFIED = "UNSPECIFIED"
    PROTECTED = "PROTECTED"  # Every port authenticates its callers, and is encrypted or listens only on loopback.
    UNPROTECTED = "UNPROTECTED"
    UNKNOWN = "UNKNOWN"  # The known ports are protected, but those of some member are unknown.


class ProtectionGapKind(StrEnum):
    """The subject of a gap in a cluster's protection."""

    UNSPECIFIED = "UNSPECIFIED"
    UNKNOWN_NODE = "UNKNOWN_NODE"  # The ports of a member are unknown.
    PEER_PORT = "PEER_PORT"  # A peer port admits anyone.
    ROLES = "ROLES"  # A client port or an HTTP port admits anyone, or only some nodes enforce roles.
    ENCRYPTION = "ENCRYPTION"  # A client port or an HTTP port that other machines can reach is not encrypted.
    DIFFERENCE = "DIFFERENCE"  # The members protect a port in different ways.


@frozen(kw_only=True)
class ProtectionGap:
    """A gap in the protection of some nodes, with the next step and the command line that work towards closing it."""

    kind: ProtectionGapKind
    # False for unknown nodes, and for the gaps of a cluster that is open to every caller on loopback only.
    warning: bool
    summary: str
    next_step: str
    command: str
    nodes: tuple[int, ...]


@frozen(kw_only=True)
class Protection:
    """Who may call the ports of all members. `gaps` are in the order in which a running cluster should close them."""

    state: ProtectionState
    summary: str
    # The replicated access mode. A node's own settings may enforce roles in spite of it.
    access_mode: AccessMode
    nodes: tuple[NodePorts, ...]
    gaps: tuple[ProtectionGap, ...]


@frozen(kw_only=True)
class ClusterStatus:
    """One node's view of the cluster."""

    node: int
    # The leader's node id; None if this node knows of no leader.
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
    # `shard_owners[i]` is the node that fires the due jobs of shard i. Jobs are divided into shards for firing.
    shard_owners: tuple[int, ...]
    queues: tuple[QueueStatus, ...]
    workers: tuple[WorkerStatus, ...]
    jobs: int
    executions: int
    dead_letters: int
    # The earliest due time of any waiting job or retry; None if nothing is waiting.
    oldest_due_time: datetime | None
    health: NodeHealth
    cluster_id: str
    time_zone_database: str
    alarms: tuple[Alarm, ...]
    kept: Kept
    # The level of this node's state. The level is the replicated version number that selects the cluster's behaviour
    # and storage formats.
    level: int = 1
    # The highest level that this node's release supports.
    highest_level: int = 1
    # One sentence for each member that blocks the upgrade to the next level.
    level_held_back_by: tuple[str, ...] = ()
    # How far the replicated clock is ahead of the nodes' clocks; None if by 2 s or less.
    clock_ahead: timedelta | None = None
    # The time to which the replicated clock was last set back. `clock_set_back_by` is the size of that step.
    clock_set_back_time: datetime | None = None
    clock_set_back_by: timedelta | None = None
    # One sentence for each risk on this node that is not an alarm, such as listening without TLS. The gaps in
    # `protection` that are warnings follow.
    warnings: tuple[str, ...] = ()
    # The members that must still contact this node before it counts towards the quorum, or is elected. A node waits in
    # this way only if it, or a node whose vote it needs, has started on an empty disk.
    waits_for: tuple[int, ...] = ()
    # None if the node runs a release before 0.4.0, or enforces roles and the caller is not an admin of all namespaces.
    protection: Protection | None = None
