"""A node's wall clock, cross-checked against the other nodes' clocks.

A leader stamps its time on log entries, so one wrong clock could fire jobs early for the whole cluster. Nodes therefore
report their wall clocks to each other, and each compares its own with the median:

* A clock within BOUND_MS of the median is *trusted*, and the node uses it.
* Otherwise the node uses the median, advanced by its monotonic clock. It does not lead, except to replicate entries
  that no other node has.
* A sudden jump of the node's own clock is ignored until the other nodes confirm it.
* If the known clocks are split, so that they have no reliable median, the node takes the last time on which a majority
  agreed, and advances it by its monotonic clock. It follows the clock that is nearest to this expected time, if one is
  within BOUND_MS, and otherwise the expected time itself. If a majority has never agreed, the node may not lead.

The time that a node uses by these rules is its *believed* time.
"""

# Only a majority of all members can change the cluster's time. A jump forward runs jobs early, and nothing can undo
# that. A majority of the connected members would not do: with two of five nodes down, two wrong clocks would outvote
# the correct one. The price: a cluster of five that starts with two nodes down and one wrong clock elects no leader.

import logging
import threading
from collections import deque
from collections.abc import Callable, Collection

from raftsched.raft.ports import Clock

logger = logging.getLogger(__name__)

# The largest offset from the median at which a clock is trusted. NTP keeps machines within a few ms, but a report that
# was delayed by a long disk flush looks like a clock that is behind by that long.
BOUND_MS = 2_000
# A change of the wall clock against the monotonic clock, between two readings, counts as a jump above this size.
# Slewing never moves a clock that far.
JUMP_MS = 500
# If the clocks are set back by more than this, the replicated clock is rewound too. A smaller step is waited out.
REWIND_FROM_MS = 30_000
# How many reports are kept per peer, and for how long they count. The one with the least delay is used.
REPORTS_KEPT = 8
REPORT_LIFE_S = 5.0
# The interval of the error log that no majority agrees on the time, so that no node may lead.
LOG_UNDECIDED_EVERY_S = 600.0


class ClusterClock:
    """The `raft.ports.Clock` of a node in a cluster with `members` voters.

    Any thread may read the time. The core thread passes in the peers' reports, and owns `_reports`. `_lock` guards the
    believed time and the jump detection, which `wall_ms` updates on every call.

    Invariant: with more than one voter, `wall_ms` follows a jump of this machine's clock only after `reported` has
    compared the clock with those of the peers.
    """

    def __init__(self, clock: Clock, *, members: int) -> None:
        self._clock = clock
        # Not wrapped in a method, because it is called at each access to the store.
        self.monotonic = clock.monotonic
        self._members = members
        self._lock = threading.Lock()
        # The last time that this node believed, and the monotonic time at that moment.
        self._believed_ms = float(clock.wall_ms())
        self._believed_at_s = clock.monotonic()
        # This machine's wall clock minus its monotonic clock at the last reading, and the monotonic time at which that
        # difference last fell by more than REWIND_FROM_MS.
        self._own_lead_ms = self._believed_ms - self._believed_at_s * 1000
        self._set_back_s = float("-inf")
        # See the properties of the same names. `_is_checked` never becomes false again.
        self._is_trusted = True
        self._is_checked = False
        # The recent reports by peer, each as (monotonic time of arrival, the peer's wall clock minus this monotonic
        # clock in ms).
        self._reports: dict[int, deque[tuple[float, float]]] = {}
        # When to log next that the clocks disagree. None while they agree, or too few nodes have reported.
        self._log_undecided_s: float | None = None

    def wall_ms(self) -> int:
        """Returns the time that this node believes, in milliseconds since the epoch."""
        with self._lock:
            now_s = self._clock.monotonic()
            own_ms = float(self._clock.wall_ms())
            lead_ms = own_ms - now_s * 1000
            if lead_ms < self._own_lead_ms - REWIND_FROM_MS:
                self._set_back_s = now_s
            self._own_lead_ms = lead_ms
            expected_ms = self._expected_ms(now_s)
            # A single node has no peers that could confirm a jump, so it accepts any.
            is_steady = abs(own_ms - expected_ms) <= JUMP_MS or self._members == 1
            self._believed_ms = own_ms if is_steady and self._is_trusted else expected_ms
            self._believed_at_s = now_s
            return int(self._believed_ms)

    def _expected_ms(self, now_s: float) -> float:
        """Returns the last believed time, advanced by the monotonic clock."""
        return self._believed_ms + (now_s - self._believed_at_s) * 1000

    @property
    def own_wall_ms(self) -> int:
        """This machine's unchecked wall clock, which the node reports to its peers."""
        return self._clock.wall_ms()

    @property
    def is_trusted(self) -> bool:
        """Whether this machine's clock agrees with the others', as far as is known."""
        return self._is_trusted

    @property
    def is_checked(self) -> bool:
        """Whether this machine's clock has ever been checked against a majority. Always true for a single node."""
        return self._members == 1 or self._is_checked

    @property
    def was_just_set_back(self) -> bool:
        """Whether this machine's clock jumped far back so recently that the peers may still confirm the jump."""
        return self._clock.monotonic() - self._set_back_s < REPORT_LIFE_S

    @property
    def is_confirmed(self) -> bool:
        """Whether the latest reports of a majority agree with this machine's clock."""
        agreeing = 1 + sum(abs(offset_ms) <= BOUND_MS for offset_ms in self.peer_offsets_ms().values())
        return self.may_lead and agreeing > self._members // 2

    @property
    def may_lead(self) -> bool:
        """Whether this machine's clock is checked and trusted.

        Only then may the node lead, since a leader's time becomes the cluster's.
        """
        return self._members == 1 or (self._is_trusted and self._is_checked)

    def sync_members(self, members: int, peers: Collection[int]) -> None:
        """Sets the number of voters, and drops the reports of all nodes but `peers`, the other voters."""
        with self._lock:
            self._members = members
            for gone in self._reports.keys() - set(peers):
                del self._reports[gone]

    def offset_ms(self) -> int | None:
        """Returns how far the cluster's time is ahead of this machine's clock.

        Returns None if fewer than a majority of the clocks are known, or if they disagree and a majority has never
        agreed.
        """
        offsets = sorted([0.0, *self.peer_offsets_ms().values()])
        if len(offsets) <= self._members // 2:
            return None
        low, high = offsets[(len(offsets) - 1) // 2], offsets[len(offsets) // 2]
        # While some nodes are down, the median of the known clocks may be wrong. It is then accepted only if a majority
        # of all voters agrees with it.
        agreeing = sum(low - BOUND_MS <= one <= high + BOUND_MS for one in offsets)
        is_decided = agreeing > self._members // 2 or len(offsets) >= self._members
        if high - low <= BOUND_MS and is_decided:
            return round(low if abs(low) <= abs(high) else high)
        if not self._is_checked:
            return None
        with self._lock:
            expected = self._expected_ms(self._clock.monotonic()) - self._clock.wall_ms()
        nearest: float = min(offsets, key=lambda one: abs(one - expected))
        # The clocks give no clear median, so the one nearest to the expected time (the last believed time, advanced by
        # the monotonic clock) is used. If none is within the bound of it, for example when stale reports arrive after
        # this process was suspended, the expected time itself is used.
        return round(nearest if abs(nearest - expected) <= BOUND_MS else expected)

    def reported(self, peer: int, wall_ms: int) -> None:
        """Records a peer's wall clock, and decides again whether this machine's clock is trusted."""
        now_s = self._clock.monotonic()
        reports = self._reports.setdefault(peer, deque(maxlen=REPORTS_KEPT))
        ahead_ms = wall_ms - now_s * 1000
        if any(ahead_ms < earlier_ms - REPORT_LIFE_S * 1000 for _, earlier_ms in reports):
            # This report is more than REPORT_LIFE_S behind an earlier one. No delay in transit explains that, so the
            # peer's clock was set back, and its earlier reports are obsolete.
            reports.clear()
        reports.append((now_s, ahead_ms))
        offset_ms = self.offset_ms()
        if offset_ms is None:
            self._log_undecided(now_s)
            return
        self._log_undecided_s = None
        is_trusted = abs(offset_ms) <= BOUND_MS
        if is_trusted != self._is_trusted:
            log: Callable[..., None] = logger.info if is_trusted else logger.error
            log(
                "this machine's clock agrees with the other nodes' again"
                if is_trusted
                else "this machine's clock is off: using the other nodes' time, and not leading",
                extra={"offset_ms": offset_ms, "bound_ms": BOUND_MS},
            )
        with self._lock:
            self._is_checked = True
            self._is_trusted = is_trusted
            # The believed time is reset to this machine's clock, corrected by the offset if that clock is not trusted.
            # If the clock has jumped and the peers agree with it, this is where the jump is adopted: `wall_ms` ignores
            # jumps.
            self._believed_ms = self._clock.wall_ms() + (0.0 if is_trusted else float(offset_ms))
            self._believed_at_s = self._clock.monotonic()

    def _log_undecided(self, now_s: float) -> None:
        """Logs why this node does not lead, once the clocks have disagreed for longer than REPORT_LIFE_S."""
        ahead_ms = {peer: round(offset) for peer, offset in sorted(self.peer_offsets_ms().items())}
        if 1 + len(ahead_ms) <= self._members // 2:
            # This node and the peers with recent clock reports are no majority. They could not elect a leader even if
            # their clocks agreed, so nothing is logged.
            self._log_undecided_s = None
        elif self._log_undecided_s is None:
            self._log_undecided_s = now_s + REPORT_LIFE_S
        elif now_s >= self._log_undecided_s:
            self._log_undecided_s = now_s + LOG_UNDECIDED_EVERY_S
            logger.error(
                "this node does not lead: the nodes' clocks differ, and no majority agrees on the time. "
                "Correct them (check NTP on each machine), or start the nodes that are missing",
                extra={"others_ahead_ms": ahead_ms, "bound_ms": BOUND_MS},
            )

    def peer_offsets_ms(self) -> dict[int, float]:
        """Returns, for each peer with a recent report, how far its clock is ahead of this machine's."""
        now_s = self._clock.monotonic()
        own = self._clock.wall_ms() - now_s * 1000
        offsets = {}
        for peer, reports in self._reports.items():
            # A delay in transit only lowers a report's value, so the largest value is the most accurate.
            fresh = [ahead for arrived_s, ahead in reports if now_s - arrived_s <= REPORT_LIFE_S]
            if fresh:
                offsets[peer] = max(fresh) - own
        return offsets
