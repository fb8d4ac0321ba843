"""Schedules the status reports (internal.v1.NodeReport) that a node sends, and tracks those that it receives.

A report carries the node's applied index, digest, clock, disk space, and the number of executions that its workers can
take. It is piggybacked on a Raft message where possible.
"""

from collections.abc import Callable, Collection, Iterable, Set
from dataclasses import dataclass
from typing import NamedTuple

from raftsched.dispatch.cluster_view import PeerView
from raftsched.internal.v1 import report_pb2
from raftsched.raft.replica import Replica
from raftsched.v1.cluster_pb2 import NodePorts

# The leader uses the reports to decide which nodes dispatch work, so those to and from the leader are frequent.
# Followers only compare digests and clocks, which is not urgent.
WITH_LEADER_EVERY_S = 0.5
BETWEEN_FOLLOWERS_EVERY_S = 2.0
# Without a leader, reports are frequent, because a node campaigns only after it has checked its clock against its
# peers'.
WITHOUT_LEADER_EVERY_S = 0.1
# A due report waits this long for another message to the same node, and is then sent alone.
PIGGYBACK_WAIT_S = 0.5

_AT_ONCE_S = float("-inf")

# A peer that has not reported for this long loses its shards to the other nodes.
LOSES_SHARDS_AFTER_S = 2.0
# A peer also loses its shards if it takes longer than this to apply an entry that the leader has applied, because it
# would fire and lease late.
BEHIND_AFTER_S = 5.0

# A member is shown as silent after this long without a report, which is three of the longest intervals between reports.
SILENT_AFTER_S = 3 * BETWEEN_FOLLOWERS_EVERY_S

# The demand for workers stays capped for this long after an overload. A node near its limit is overloaded on and off,
# and an autoscaler that polled during one gap would multiply the pool.
OVERLOAD_COOLDOWN_S = 30.0


class ReportSchedule:
    """The monotonic time at which each member's next report is due. Only the core thread uses it."""

    def __init__(self, node_id: int, *, leader: Callable[[], int | None], send_alone: Callable[[int], bool]) -> None:
        """`send_alone(member)` sends a report without a Raft message, and returns False if it cannot."""
        self._node_id = node_id
        self._leader = leader
        self._send_alone = send_alone
        self._due_s: dict[int, float] = {}

    def sync_members(self, members: Iterable[int]) -> None:
        others = sorted(member for member in members if member != self._node_id)
        self._due_s = {member: self._due_s.get(member, _AT_ONCE_S) for member in others}

    def report_at_once(self) -> None:
        self._due_s = dict.fromkeys(self._due_s, _AT_ONCE_S)

    def take_due(self, member: int, now_s: float) -> bool:
        """Whether a report to the member is due.

        If so, the next one is scheduled, and the caller must send this one.
        """
        due_s = self._due_s.get(member)
        if due_s is None or now_s < due_s:
            return False
        self._due_s[member] = now_s + self._every_s(member)
        return True

    def send_overdue(self, now_s: float) -> None:
        if self.next_overdue_s > now_s:
            return
        for member, due_s in self._due_s.items():
            if due_s + self._piggyback_wait_s <= now_s and not self._send_alone(member):
                self._due_s[member] = now_s + self._every_s(member)

    @property
    def next_overdue_s(self) -> float:
        """The time at which the next report must be sent alone, unless another message carries it first."""
        return min(self._due_s.values(), default=float("inf")) + self._piggyback_wait_s

    @property
    def _piggyback_wait_s(self) -> float:
        return PIGGYBACK_WAIT_S if self._leader() is not None else 0.0

    def _every_s(self, member: int) -> float:
        leader = self._leader()
        if leader is None:
            return WITHOUT_LEADER_EVERY_S
        return WITH_LEADER_EVERY_S if leader in (member, self._node_id) else BETWEEN_FOLLOWERS_EVERY_S


@dataclass(slots=True)
class _Peer:
    # The credit of the peer's workers (an estimate of how many executions they can take at once), and when the peer
    # last reported it.
    credit: int
    reported_s: float
    # The peer's lag is measured against a target, `expected_index`. When the peer reports that it has applied that
    # index, `kept_up_s` becomes the current time, and this node's own applied index becomes the next target.
    kept_up_s: float
    expected_index: int


class LivePeers:
    """Decides from the peers' reports which of them are live enough to dispatch work.

    The due jobs are split into shards, and the leader assigns each shard to one live node, which fires its jobs.
    """

    def __init__(self) -> None:
        self._peers: dict[int, _Peer] = {}

    def __contains__(self, node_id: int) -> bool:
        return node_id in self._peers

    def reported(self, node_id: int, *, credit: int, applied_index: int, own_index: int, now_s: float) -> None:
        before = self._peers.get(node_id)
        if before is None or applied_index >= before.expected_index:
            self._peers[node_id] = _Peer(credit, now_s, now_s, own_index)
        else:
            self._peers[node_id] = _Peer(credit, now_s, before.kept_up_s, before.expected_index)

    def sync_members(self, peers: Set[int]) -> None:
        for gone in self._peers.keys() - peers:
            del self._peers[gone]

    def credits(self, now_s: float, keeps_up: Callable[[int, float], bool]) -> dict[int, int]:
        """Returns the worker credit of each live peer.

        A peer may be able to send reports but not receive anything, so `keeps_up(peer, since_s)` must confirm that it
        has also responded to the leader's Raft messages since that time.
        """
        since_s = now_s - LOSES_SHARDS_AFTER_S
        return {
            node_id: peer.credit
            for node_id, peer in self._peers.items()
            if peer.reported_s > since_s and peer.kept_up_s > now_s - BEHIND_AFTER_S and keeps_up(node_id, since_s)
        }


class _Note(NamedTuple):
    reported_s: float
    http_url: str = ""
    health: int = 0
    ports: NodePorts | None = None
    secret_ids: tuple[bytes, ...] = ()
    worker_delay_ms: int = 0
    is_overloaded: bool = False
    worker_slots: report_pb2.WorkerSlots | None = None
    snapshot_problem: str = ""
    poor_links: frozenset[int] = frozenset()


class PeerNotes:
    """Keeps the details of each member's last report, such as its health, for the cluster's status.

    Only the core thread uses it, and all times are monotonic.
    """

    def __init__(self, node_id: int, http_url: str, now_s: float) -> None:
        self._node_id = node_id
        self._notes = {node_id: _Note(float("inf"), http_url)}
        # Stands in for a member that has never reported. Its silence is measured from this node's start.
        self._never_reported = _Note(now_s)
        # When this node last learned that a member, possibly itself, was overloaded.
        self._overloaded_s = float("-inf")
        # Each member's latest disk forecast, and the latest leader's size budget. The engine adds this node's own.
        self.disks: dict[int, report_pb2.DiskOutlook] = {}
        self.budget = report_pb2.BudgetStatus()
        # Each member's `shared_settings`, likewise.
        self.settings: dict[int, str] = {}

    def reported(self, node_id: int, report: report_pb2.NodeReport, now_s: float) -> None:
        ports = report.ports if report.HasField("ports") else None
        self._notes[node_id] = _Note(
            now_s,
            report.http_url,
            report.health,
            ports,
            tuple(report.secret_ids),
            report.worker_delay_ms,
            report.is_overloaded,
            report.worker_slots,
            report.snapshot_problem,
            frozenset(report.poor_links),
        )
        self.settings[node_id] = report.settings
        if report.HasField("disk"):
            self.disks[node_id] = report.disk
        if report.HasField("budget"):
            self.budget = report.budget
        if report.is_overloaded:
            self._overloaded_s = now_s

    def median_disk_bytes(self, voters: Collection[int]) -> int:
        """Returns the size that a majority of the disks is known not to exceed, or 0. So no minority lowers it."""
        sizes = sorted(self.disks[voter].disk_bytes for voter in voters if voter in self.disks)
        return sizes[len(voters) // 2] if len(sizes) > len(voters) // 2 else 0

    def note_own_load(self, worker_delay_ms: int, now_s: float, *, is_overloaded: bool) -> None:
        own = self._notes[self._node_id]
        self._notes[self._node_id] = own._replace(worker_delay_ms=worker_delay_ms, is_overloaded=is_overloaded)
        if is_overloaded:
            self._overloaded_s = now_s

    def note_own_links(self, lossy: frozenset[int], members: Iterable[int], now_s: float) -> bool:
        """Records this node's poor links, which also lead to the silent members. Returns whether they have changed."""
        notes, own = self._notes, self._notes[self._node_id]
        poor = lossy.union(
            one for one in members if now_s - notes.get(one, self._never_reported).reported_s > SILENT_AFTER_S
        )
        if poor != own.poor_links:
            notes[self._node_id] = own._replace(poor_links=poor)
        return poor != own.poor_links

    def has_poor_links(self) -> bool:
        return any(note.poor_links for note in self._notes.values())

    @property
    def own_poor_links(self) -> frozenset[int]:
        return self._notes[self._node_id].poor_links

    def has_recent_overload(self, now_s: float) -> bool:
        return now_s - self._overloaded_s < OVERLOAD_COOLDOWN_S

    def overload_slots(
        self, own: Callable[[], report_pb2.WorkerSlots], now_s: float
    ) -> tuple[report_pb2.WorkerSlots, ...]:
        """Returns `ClusterView.overload_slots`. A silent member's report counts, since its workers keep their size."""
        if not self.has_recent_overload(now_s):
            return ()
        return own(), *(note.worker_slots for note in self._notes.values() if note.worker_slots is not None)

    def longest_delay_ms(self, now_s: float) -> int:
        """Returns how far the slowest member that still reports is behind with its workers."""
        return max(note.worker_delay_ms for note in self._notes.values() if now_s - note.reported_s <= SILENT_AFTER_S)

    def views(
        self, replica: Replica, own_ports: NodePorts, own_secret_ids: tuple[bytes, ...], now_s: float
    ) -> tuple[PeerView, ...]:
        """Returns the status of every member, including this node."""
        connected = replica.connected_ids
        matches = replica.match_indexes if replica.is_leader else {}
        return tuple(
            PeerView(
                node_id=node_id,
                address=member.address,
                connected=node_id == self._node_id or node_id in connected,
                match_index=matches.get(node_id, 0),
                is_voter=member.is_voter,
                http_url=note.http_url,
                health=note.health,
                disk=self.disks.get(node_id),
                is_silent=now_s - note.reported_s > SILENT_AFTER_S,
                ports=own_ports if node_id == self._node_id else note.ports,
                secret_ids=own_secret_ids if node_id == self._node_id else note.secret_ids,
                snapshot_problem=replica.snapshot_problem if node_id == self._node_id else note.snapshot_problem,
                poor_links=note.poor_links,
                worker_delay_ms=note.worker_delay_ms,
                is_overloaded=note.is_overloaded and now_s - note.reported_s <= SILENT_AFTER_S,
            )
            for node_id, member in replica.membership.members.items()
            for note in [self._notes.get(node_id, self._never_reported)]
        )
