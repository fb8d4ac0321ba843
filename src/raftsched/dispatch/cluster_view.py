"""An immutable snapshot of the cluster's status, as one node sees it.

The core thread builds it, and the API reads it for status, health and metrics. "This node" below is the node that built
the snapshot.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from raftsched.internal.v1.report_pb2 import BudgetStatus, DiskOutlook, WorkerSlots
from raftsched.model import levels
from raftsched.v1.cluster_pb2 import GetVerificationResponse, NodePorts


@dataclass(frozen=True, slots=True)
class PeerView:
    """A member of the cluster. `match_index` is 0 unless this node is the leader.

    A member that does not vote is a learner: it has been added, and has not caught up yet.
    """

    node_id: int
    address: str
    connected: bool
    match_index: int
    is_voter: bool = True
    http_url: str = ""
    # The raftsched.v1.NodeHealth in the peer's latest report, or 0 if the report has none.
    health: int = 0
    # Whether the peer has sent no report for several seconds.
    is_silent: bool = False
    # The ports in the peer's latest report, or None if the report has none. The message is shared: do not change it.
    ports: NodePorts | None = field(default=None, hash=False)
    # The ids of the cluster secrets in that report.
    secret_ids: tuple[bytes, ...] = ()
    # How far the member is behind with its workers, and whether it is their bottleneck; see load.py.
    worker_delay_ms: int = 0
    is_overloaded: bool = False
    # Why the member cannot send or receive a snapshot, as a phrase that follows its name; "" if it can.
    snapshot_problem: str = ""
    # The member's disk and its forecast, or None if it has reported none.
    disk: DiskOutlook | None = field(default=None, hash=False)
    # The members to which this member's link is down or loses packets, by its own view.
    poor_links: frozenset[int] = frozenset()

    @property
    def is_down(self) -> bool:
        """Whether the member does not respond to the node that has made this view."""
        return not self.connected or self.is_silent


def poor_links(peers: Sequence[PeerView]) -> set[tuple[int, int]]:
    """Returns the pairs of voters, lower id first, whose link is poor by the view of either one."""
    voters = {peer.node_id for peer in peers if peer.is_voter}
    reporting = (peer for peer in peers if peer.is_voter and not peer.is_silent)
    return {(min(one.node_id, to), max(one.node_id, to)) for one in reporting for to in one.poor_links & voters}


def link_faults(peers: Sequence[PeerView]) -> list[tuple[int, str]]:
    """Returns for each poor link the end that has more such links, and a sentence.

    A node that is down explains its links, so those are left out.
    """
    down = {peer.node_id for peer in peers if peer.is_down}
    links = sorted(link for link in poor_links(peers) if down.isdisjoint(link))
    ends = [node for link in links for node in link]
    return [
        (max(one, other, key=ends.count), f"The link between node {one} and node {other} is down, or loses packets.")
        for one, other in links
    ]


@dataclass(frozen=True, slots=True)
class DiskView:
    """A node's available disk space, and its reserve.

    The cluster refuses new work before disks fill into the reserve, so that the existing jobs can still run.
    """

    available_bytes: int
    reserve_bytes: int


@dataclass(frozen=True, slots=True)
class LevelView:
    """The state's level (its version of behaviour and formats), and the highest that this node supports."""

    current: int = levels.HIGHEST
    highest: int = levels.HIGHEST
    # The release of each member, or None for a member that is not connected to this node.
    releases: Mapping[int, levels.Release | None] = field(default_factory=dict)
    # One sentence for each member that prevents the upgrade to the next level.
    held_back_by: tuple[str, ...] = ()
    # One sentence for each member that is stuck on an older release.
    alarms: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ClockView:
    """How far the replicated clock is ahead of the nodes' clocks, and its latest rewind.

    `ahead_ms` is 0 if the clock is not ahead, and the other times are 0 if it was never rewound.
    """

    ahead_ms: int = 0
    rewound_to_ms: int = 0
    rewound_by_ms: int = 0
    alarms: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The whole snapshot. `peers` has every member, including this node, and `leader_id` is None if no leader is known.

    `is_cut_off` means that this node has known no leader for longer than an election takes. It is never set on a node
    that has yet to catch up from an empty disk. `health` is a value of raftsched.v1.NodeHealth, `digest` is in hex, and
    `now_ms` is the replicated clock.
    """

    node_id: int
    leader_id: int | None
    has_quorum: bool
    term: int
    commit_index: int
    applied_index: int
    first_log_index: int
    digest: str
    now_ms: int
    peers: tuple[PeerView, ...]
    health: int
    cluster_id: str
    version: str
    level: LevelView = field(default_factory=LevelView)
    clock: ClockView = field(default_factory=ClockView)
    is_cut_off: bool = False
    # An alarm is raised when there are more dead letters than this. 0 disables the alarm.
    dead_letter_quota: int = 0
    # This node's disk while it is nearly full, and None otherwise.
    full_disk: DiskView | None = None
    # The size budget, as this node or the latest leader has reported it.
    budget: BudgetStatus = field(default_factory=BudgetStatus, hash=False)
    # The latest check in which all nodes hash their data at one log index, and compare. None if no such check has run
    # since the node started.
    verification: GetVerificationResponse | None = field(default=None, hash=False)
    # One sentence for each risk on this node that is not serious enough for an alarm.
    warnings: tuple[str, ...] = ()
    # The members that must respond because this node, or a node whose vote it needs, started with an empty disk.
    waits_for: tuple[int, ...] = ()
    # False while this node has yet to fetch a state that it lost or never had; see `Replica.has_cluster_state`.
    has_cluster_state: bool = True
    # What the members know about their workers' slots. Empty unless a member is overloaded, or was so recently.
    overload_slots: tuple[WorkerSlots, ...] = field(default=(), hash=False)
