"""The values that describe the status of a cluster, its nodes and its workers."""

from datetime import datetime, timedelta

from raftsched.client.enums.cluster_values import AlarmKind as AlarmKind
from raftsched.client.enums.cluster_values import NodeHealth as NodeHealth
from raftsched.client.enums.cluster_values import NodeRole as NodeRole
from raftsched.client.enums.cluster_values import PortCallers as PortCallers
from raftsched.client.enums.cluster_values import ProtectionGapKind as ProtectionGapKind
from raftsched.client.enums.cluster_values import ProtectionState as ProtectionState
from raftsched.client.messages.frozen import frozen
from raftsched.client.types.access import AccessMode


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
class Host:
    """Whether the queue of a machine's shell worker is served. `problem` is a sentence, or empty if there is none."""

    name: str
    problem: str
    # A worker takes the jobs, and is neither draining nor absent.
    has_worker: bool
    # The queue is paused.
    paused: bool
    # A worker has lost contact during a run, and the cluster still waits for it.
    absent: bool


@frozen(kw_only=True)
class WorkerStatus:
    """A connected worker, identified by its session. `leased` is the number of executions that it has leased."""

    session: int
    name: str
    queues: tuple[str, ...]
    leased: int
    expire_time: datetime | None
    # Empty if the worker accepts any handler.
    handlers: tuple[str, ...] = ()
    # Whether the worker is shutting down and finishing its running handlers.
    draining: bool = False
    # The handlers of which the worker gets only probes, because it fails their jobs and other workers do not.
    ejected_handlers: tuple[str, ...] = ()
    # The last heartbeat of an *absent* worker, whose session stays open only for runs that have a grace time.
    absent_since: datetime | None = None
    # The namespace that the worker serves. Empty if it serves all.
    namespace: str = ""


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


@frozen(kw_only=True)
class Port:
    """The protection of one port. `loopback` means that other machines cannot reach it."""

    encrypted: bool
    callers: PortCallers
    loopback: bool


@frozen(kw_only=True)
class NodePorts:
    """A member's ports. All are None if the member is not connected."""

    node: int
    client: Port | None
    peer: Port | None
    # Also None if the member has no HTTP port.
    http: Port | None
    # Whether the member has a cluster secret, even if it still admits nodes without one.
    has_cluster_secret: bool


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
    # These counts and `kept` cover all namespaces, so they are None for a caller with a role in only one.
    jobs: int | None
    executions: int | None
    dead_letters: int | None
    # The earliest due time of any waiting job or retry; None if nothing is waiting.
    oldest_due_time: datetime | None
    health: NodeHealth
    cluster_id: str
    time_zone_database: str
    alarms: tuple[Alarm, ...]
    kept: Kept | None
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
    # None if the node enforces roles and the caller is not an admin of all namespaces.
    protection: Protection | None = None
