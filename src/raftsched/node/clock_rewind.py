"""On the leader, rewinds the replicated clock after the nodes' wall clocks were set back.

The replicated clock is the time that leaders stamp on log entries. It normally never decreases, so it stands still
while it is ahead of the wall clocks. A small difference is waited out. For a large one, the leader appends a rewind
entry once a majority's clocks have agreed for a few seconds, and state/commands/rewind/ then adjusts the jobs.
"""

import logging
from datetime import UTC, datetime, timedelta

from raftsched.dispatch.cluster_view import ClockView
from raftsched.model.errors import ClockUnsure
from raftsched.model.limits import HOUR_MS
from raftsched.node.cluster_clock import BOUND_MS, REWIND_FROM_MS, ClusterClock
from raftsched.raft.replica import Replica
from raftsched.state.machine import Machine

logger = logging.getLogger(__name__)

# The clocks must agree for this long before a rewind. By then every node has noticed that its clock was set back, and
# refuses requests that depend on the current time.
CONFIRM_S = 3.0
# A clock that shows a date before this software was written has been reset, not corrected, and causes no rewind.
EARLIEST_MS = int(datetime(2026, 1, 1, tzinfo=UTC).timestamp()) * 1000
# The alarm about a rewind lasts this long.
ALARM_MS = HOUR_MS


def time_for_requests_ms(clock: ClusterClock, machine: Machine) -> int:
    """Returns the time that "now" means in a request. It is never behind the replicated clock.

    Raises ClockUnsure if a rewind may be imminent. It also does so if this node's clock is more than BOUND_MS ahead of
    the replicated clock, and has not been compared with the other nodes' clocks yet. Any thread may call this.
    """
    wall_ms, replicated_ms = clock.wall_ms(), machine.now_ms
    now_ms = max(wall_ms, replicated_ms)
    if not clock.is_checked and now_ms > replicated_ms + BOUND_MS:
        raise ClockUnsure()
    # Until the rewind, the replicated clock is far ahead of the true time. A job that is due between those two times
    # would fire at once, so requests are refused.
    may_be_corrected = clock.was_just_set_back and now_ms - clock.own_wall_ms > REWIND_FROM_MS
    if may_be_corrected or _needs_rewind(wall_ms, replicated_ms):
        raise ClockUnsure()
    return now_ms


def _needs_rewind(wall_ms: int, replicated_ms: int) -> bool:
    return EARLIEST_MS <= wall_ms < replicated_ms - REWIND_FROM_MS


class ClockRewinder:
    """Triggers rewinds, and describes the clocks for the node's status. Only the core thread uses it."""

    def __init__(self, clock: ClusterClock, machine: Machine, replica: Replica) -> None:
        self._clock = clock
        self._machine = machine
        self._replica = replica
        # Since when a rewind has been needed and confirmed without interruption; None while it is not.
        self._ahead_since_s: float | None = None

    def poll(self, now_s: float) -> float | None:
        """Appends a rewind entry if this node leads and one is due.

        Returns the seconds until the next call, or None if no rewind is pending.
        """
        # The wall clock is compared with the timestamp of the log's last entry, and not with the applied state's. The
        # log may have a rewind that is not applied yet, which must not be repeated.
        stamped_ms = self._replica.stamped_ms
        is_needed = self._replica.is_leader and _needs_rewind(self._clock.wall_ms(), stamped_ms)
        if not is_needed or not self._clock.is_confirmed:
            self._ahead_since_s = None
            return None
        if self._ahead_since_s is None:
            self._ahead_since_s = now_s
        if (wait_s := self._ahead_since_s + CONFIRM_S - now_s) > 0:
            return wait_s
        self._replica.append_rewind()
        logger.warning(
            "the nodes' clocks were set back: the replicated clock follows them",
            extra={"by_ms": stamped_ms - self._replica.stamped_ms},
        )
        return 0.0

    def view(self) -> ClockView:
        """Returns the state of the clocks, with the texts of any alarms, as this node sees it."""
        wall_ms, rewind = self._clock.wall_ms(), self._machine.rewind
        ahead_ms = max(0, self._machine.now_ms - wall_ms)
        own_ms = self._clock.own_wall_ms - wall_ms
        offsets_ms = {self._replica.node_id: own_ms}
        offsets_ms |= {peer: round(own_ms + offset_ms) for peer, offset_ms in self._clock.peer_offsets_ms().items()}
        alarms = [
            f"the clock of node {node} is {_duration(offset_ms)} {'ahead of' if offset_ms > 0 else 'behind'} the "
            "cluster's: check NTP on its machine"
            for node, offset_ms in sorted(offsets_ms.items())
            # A clock may be further behind than ahead before it causes an alarm, because a report that was delayed in
            # transit looks like a clock that is behind.
            if not -REWIND_FROM_MS <= offset_ms <= BOUND_MS
        ]
        if ahead_ms > BOUND_MS:
            alarms.append(
                f"the replicated clock is {_duration(ahead_ms)} ahead of the nodes' clocks and stands still: "
                + self._remedy(wall_ms, ahead_ms)
            )
        if rewind.phase or (rewind.epoch and wall_ms < rewind.to_ms + ALARM_MS):
            progress = "jobs are being moved to" if rewind.phase else "jobs follow"
            alarms.append(
                f"the nodes' clocks were {_duration(rewind.by_ms)} ahead and have been set back; {progress} the "
                "corrected time: check for jobs that ran early"
            )
        return ClockView(ahead_ms if ahead_ms > BOUND_MS else 0, rewind.to_ms, rewind.by_ms, tuple(alarms))

    def _remedy(self, wall_ms: int, ahead_ms: int) -> str:
        if wall_ms < EARLIEST_MS:
            return "the nodes' date is far in the past, so correct their clocks"
        if ahead_ms <= REWIND_FROM_MS:
            return "jobs resume when the nodes' clocks have caught up"
        return "it is set back once a majority's clocks agree"


def _duration(length_ms: int) -> timedelta:
    return timedelta(seconds=round(abs(length_ms) / 1000))
