"""One node's view of the cluster at one moment, taken as one consistent value."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from raftsched.model import levels


@dataclass(frozen=True, slots=True)
class PeerView:
    """Another node, as the node that answers sees it. `match_index` is 0 unless that node leads.

    A member that does not vote is a learner: it has been added and has not caught up yet.
    """

    node_id: int
    address: str
    connected: bool
    match_index: int
    is_voter: bool = True
    http_url: str = ""
    # The raftsched.v1.NodeHealth in the peer's latest report; 0 if it tells none.
    health: int = 0
    # The peer has sent no report for some seconds.
    is_silent: bool = False


@dataclass(frozen=True, slots=True)
class VerificationView:
    """The newest verification on the node that answers, as raftsched.v1.GetVerificationResponse has it."""

    index: int
    state: int
    content_hash: str
    state_rows: int
    log_entries: int
    duration_ms: int
    problem: str
    same: tuple[int, ...]
    other: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class DiskView:
    """A node's disk, in bytes: the free room, and the part of it that is kept for work already registered."""

    room: int
    reserve: int


@dataclass(frozen=True, slots=True)
class LevelView:
    """The level of the answering node's state, and the highest level that this node runs."""

    current: int = levels.HIGHEST
    highest: int = levels.HIGHEST
    # By member; None: not connected to the answering node.
    releases: Mapping[int, levels.Release | None] = field(default_factory=dict)
    # A sentence for each member that keeps the level from rising.
    held_back_by: tuple[str, ...] = ()
    # A sentence for each member that stays behind.
    alarms: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ClockView:
    """How far the replicated clock is ahead of the nodes' clocks, and its latest rewind; 0 where there is none."""

    ahead_ms: int = 0
    rewound_to_ms: int = 0
    rewound_by_ms: int = 0
    alarms: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ClusterView:
    """`peers` holds every member, the answering node included; `leader_id` is None when none is known.

    `is_cut_off`: the node once knew the commit index, and has had no leader for longer than an election takes. `health`
    is a value of raftsched.v1.NodeHealth, `digest` hex, `now_ms` the replicated clock.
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
    # More dead letters raise an alarm; 0: never.
    dead_letter_quota: int = 0
    # This node's disk, while it is nearly full.
    full_disk: DiskView | None = None
    # None: nothing was verified since the node's start.
    verification: VerificationView | None = None
    # A sentence for each risk of this node that is no alarm.
    warnings: tuple[str, ...] = ()
    # The members from which this node must hear before its new disk can count.
    waits_for: tuple[int, ...] = ()
