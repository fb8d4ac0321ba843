"""Decides when a node sends its status report (internal.v1.NodeReport) to each other member.

A report carries the node's applied index, digest, clock, disk space, and the number of executions that its workers can
take. It is piggybacked on a Raft message where possible.
"""

from collections.abc import Callable, Iterable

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
