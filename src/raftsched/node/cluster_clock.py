"""The time of day that a node goes by: its own clock, as long as the other nodes' clocks do not say otherwise.

Nodes tell each other their wall clocks. A node compares its own with the median of all; a clock that is off by more
than the bound is not believed: the node goes by the median, carried forward by its monotonic clock, and does not lead
(except to hand over log entries that only it has). A sudden jump is not believed before the others have confirmed it;
in a tie, the side wins that continues the time a majority last agreed on. If neither does, that time itself goes on. If
there never was such a time, no time is believed.
"""

import logging
import threading
from collections import deque
from collections.abc import Callable, Collection

from raftsched.raft.ports import Clock

logger = logging.getLogger(__name__)

# How far a clock may be off before it is not believed. NTP keeps machines within some ms; a report that waited behind
# a long disk flush looks as late as the flush was long.
BOUND_MS = 2_000
# A jump between two looks, against the monotonic clock. No slewing clock moves so far.
JUMP_MS = 500
# Clocks that are set back by more take the replicated clock with them; a smaller step is waited out.
REWIND_FROM_MS = 30_000
# Reports a peer's clock is judged by, and for how long. The one that travelled fastest counts.
REPORTS_KEPT = 8
REPORT_LIFE_S = 5.0
# The log says this often that no majority agrees on the time, so that no node may lead.
TELL_UNDECIDED_EVERY_S = 600.0


class ClusterClock:
    """A raft.ports.Clock for one node of `members`, a number. Any thread may ask for the time."""

    def __init__(self, clock: Clock, *, members: int, bound_ms: int = BOUND_MS) -> None:
        self._clock = clock
        self._members = members
        self._bound_ms = bound_ms
        self._lock = threading.Lock()
        # The time that was believed last, and the monotonic time of that moment.
        self._believed_ms = float(clock.wall_ms())
        self._believed_at_s = clock.monotonic()
        # This machine's wall clock minus the monotonic one at the last look, and when that last fell far.
        self._own_lead_ms = self._believed_ms - self._believed_at_s * 1000
        self._set_back_s = float("-inf")
        self._is_trusted = True
        self._is_judged = False
        # For each peer: (monotonic time of arrival, its wall clock minus our monotonic clock in ms).
        self._reports: dict[int, deque[tuple[float, float]]] = {}
        # When the log is to say that nobody knows the time; None while somebody does.
        self._tell_undecided_s: float | None = None

    def monotonic(self) -> float:
        """Seconds from an arbitrary start."""
        return self._clock.monotonic()

    def wall_ms(self) -> int:
        """Milliseconds since the epoch, as this node believes."""
        with self._lock:
            now_s = self._clock.monotonic()
            own_ms = float(self._clock.wall_ms())
            lead_ms = own_ms - now_s * 1000
            if lead_ms < self._own_lead_ms - REWIND_FROM_MS:
                self._set_back_s = now_s
            self._own_lead_ms = lead_ms
            expected_ms = self._expected_ms(now_s)
            # A node that is alone has nobody to ask.
            is_steady = abs(own_ms - expected_ms) <= JUMP_MS or self._members == 1
            self._believed_ms = own_ms if is_steady and self._is_trusted else expected_ms
            self._believed_at_s = now_s
            return int(self._believed_ms)

    def _expected_ms(self, now_s: float) -> float:
        """The time that was believed last, carried forward."""
        return self._believed_ms + (now_s - self._believed_at_s) * 1000

    @property
    def own_wall_ms(self) -> int:
        """This machine's wall clock, for the others to judge."""
        return self._clock.wall_ms()

    @property
    def is_trusted(self) -> bool:
        """Whether this machine's clock agrees with the others', as far as is known."""
        return self._is_trusted

    @property
    def is_judged(self) -> bool:
        """Whether a majority's clocks have told what time it is; alone there is nobody to ask."""
        return self._members == 1 or self._is_judged

    @property
    def was_just_set_back(self) -> bool:
        """Whether `wall_ms` saw this machine's clock step far back, so lately that the others may yet confirm it."""
        return self._clock.monotonic() - self._set_back_s < REPORT_LIFE_S

    @property
    def is_confirmed(self) -> bool:
        """Whether the latest reports of a majority agree with this machine's clock."""
        agreeing = 1 + sum(abs(offset_ms) <= self._bound_ms for offset_ms in self.peer_offsets_ms().values())
        return self.may_lead and agreeing > self._members // 2

    @property
    def may_lead(self) -> bool:
        """Whether a majority's clocks are known and this machine's agrees: a leader's clock becomes everybody's."""
        return self._members == 1 or (self._is_trusted and self._is_judged)

    def follow_members(self, members: int, peers: Collection[int]) -> None:
        """Sets the number of the cluster's nodes, and the other nodes that have a say."""
        with self._lock:
            self._members = members
            for gone in self._reports.keys() - set(peers):
                del self._reports[gone]

    def offset_ms(self) -> int | None:
        """How far the time that all clocks tell is ahead of this machine's; None when too few are known, or half of
        them differ from the other half and always have."""
        offsets = sorted([0.0, *self.peer_offsets_ms().values()])
        if len(offsets) <= self._members // 2:
            return None
        low, high = offsets[(len(offsets) - 1) // 2], offsets[len(offsets) // 2]
        # Most of the known clocks may be wrong. While some nodes are away, only a majority of all nodes counts against
        # the time that was believed before.
        agreeing = sum(low - self._bound_ms <= one <= high + self._bound_ms for one in offsets)
        is_decided = agreeing > self._members // 2 or len(offsets) >= self._members
        if high - low <= self._bound_ms and is_decided:
            return round(low if abs(low) <= abs(high) else high)
        if not self._is_judged:
            return None
        with self._lock:
            expected = self._expected_ms(self._clock.monotonic()) - self._clock.wall_ms()
        nearest: float = min(offsets, key=lambda one: abs(one - expected))
        # After a pause of this process old reports arrive, and none may continue it.
        return round(nearest if abs(nearest - expected) <= self._bound_ms else expected)

    def reported(self, peer: int, wall_ms: int) -> None:
        """A peer's wall clock has arrived: judges this machine's clock anew."""
        now_s = self._clock.monotonic()
        reports = self._reports.setdefault(peer, deque(maxlen=REPORTS_KEPT))
        ahead_ms = wall_ms - now_s * 1000
        if any(ahead_ms < earlier_ms - REPORT_LIFE_S * 1000 for _, earlier_ms in reports):
            # No report is so late: that clock was set back, and its earlier reports count no more.
            reports.clear()
        reports.append((now_s, ahead_ms))
        offset_ms = self.offset_ms()
        if offset_ms is None:
            self._tell_undecided(now_s)
            return
        self._tell_undecided_s = None
        is_trusted = abs(offset_ms) <= self._bound_ms
        if is_trusted != self._is_trusted:
            log: Callable[..., None] = logger.info if is_trusted else logger.error
            log(
                "this machine's clock agrees with the other nodes' again"
                if is_trusted
                else "this machine's clock is off: going by the other nodes', and not leading",
                extra={"offset_ms": offset_ms, "bound_ms": self._bound_ms},
            )
        with self._lock:
            self._is_judged = True
            self._is_trusted = is_trusted
            # This also follows a jump that the others have confirmed, which wall_ms alone never would.
            self._believed_ms = self._clock.wall_ms() + (0.0 if is_trusted else float(offset_ms))
            self._believed_at_s = self._clock.monotonic()

    def _tell_undecided(self, now_s: float) -> None:
        """Says why this node does not lead, unless the next reports decide it."""
        ahead_ms = {peer: round(offset) for peer, offset in sorted(self.peer_offsets_ms().items())}
        if 1 + len(ahead_ms) <= self._members // 2:
            # Too few nodes are here to lead anyway.
            self._tell_undecided_s = None
        elif self._tell_undecided_s is None:
            self._tell_undecided_s = now_s + REPORT_LIFE_S
        elif now_s >= self._tell_undecided_s:
            self._tell_undecided_s = now_s + TELL_UNDECIDED_EVERY_S
            logger.error(
                "this node does not lead: the nodes' clocks differ, and no majority agrees on the time. "
                "Set them right (see NTP on each machine), or start the nodes that are missing",
                extra={"others_ahead_ms": ahead_ms, "bound_ms": self._bound_ms},
            )

    def peer_offsets_ms(self) -> dict[int, float]:
        """How far each known clock of another node is ahead of this machine's."""
        now_s = self._clock.monotonic()
        own = self._clock.wall_ms() - now_s * 1000
        offsets = {}
        for peer, reports in self._reports.items():
            # A report only gets older on its way: the largest is the truest.
            fresh = [ahead for arrived_s, ahead in reports if now_s - arrived_s <= REPORT_LIFE_S]
            if fresh:
                offsets[peer] = max(fresh) - own
        return offsets
