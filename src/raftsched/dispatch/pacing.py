"""Derives the pace of a node's work from how long that work has taken. See "Pacing" in docs/design-decisions.md."""

# Commands grow under a backlog. Small commands would take the capacity that a backlog needs. While all workers have
# enough work, jobs that come due therefore fire together every 50 ms. A lease has up to 4,000 executions; more would
# delay other commands for too long.
#
# A worker sizes its prefetch by the time that its handlers take. If it used its throughput, leases would shrink just
# when the cluster is slow. For the same reason, it keeps its prefetch while a busy node leaves it idle. Failures are
# batched no longer than successes, because they must arrive within the delay after a run timeout.

import math
from collections import OrderedDict

from raftsched.dispatch.stream_groups import LEASE_LIMIT

# This many streams are served without any interval.
FEW_STREAMS = 8
# A stream counts as busy for one interval and this long after its last lease or report, and a sender for this long.
BUSY_FOR_S = 1.0
# With rounds this long, idle streams count too. Without an interval, their workers would repeat unanswered heartbeats.
_ALL_BUSY_FROM_S = 0.5
# Each busy stream lengthens the exchange interval by at least this much. So a node gets about the same number of
# messages a second from a fleet of any size, and each message carries more executions as the fleet grows.
INTERVAL_PER_STREAM_S = 0.0006
LONGEST_INTERVAL_S = 2.0
# Rounds of this duration double the `slowdown`.
_DOUBLING_S = 0.05
# The slowdown stretches the interval to at most this many rounds, plus a time that a worker's prefetch covers. That
# keeps slots from idling. While rounds are full, slots idle anyway, and fewer messages let the node fill more of them.
_MOST_ROUNDS, _COVERED_S = 3, 0.25
# How long a batch of a backlog should take to apply. A sender waits for one such batch, and a heartbeat for a few.
BATCH_S, BATCH_BESIDE_SENDERS_S = 0.5, 0.15
# The time of a smaller batch is mostly the fixed cost of a command, so shrinking it further would gain little.
SMALLEST_BATCH = 1_000
# Workers without exchanges know no interval, and send several messages for each execution. They are paced by their
# leases instead: a round stops serving them after this many executions, or after one lease while the event loop lags.
UNPACED_LIMIT = 128
_LAGGING_S = 0.02
# The weight of the latest measurement in a moving average.
_WEIGHT = 0.25


class BatchCost:
    """Measures one kind of command, and predicts how many executions it can have in a given time."""

    def __init__(self) -> None:
        # The moving average of the time for one execution; 0 until it is known.
        self._each_s = 0.0

    def note(self, count: int, took_s: float) -> None:
        if 2 * count >= SMALLEST_BATCH:
            self._each_s += (took_s / count - self._each_s) * _WEIGHT

    def fitting(self, within_s: float, most: int) -> int:
        return most if most * self._each_s <= within_s else max(int(within_s / self._each_s), SMALLEST_BATCH)


class Pacing:
    """The measurements of one node. The core thread changes them, except for `loop_lag_s`.

    All are elapsed times by the monotonic clock, so a CPU limit or a cold cache counts like a slow processor.
    """

    def __init__(self) -> None:
        # The value of NodeExchange.interval_ms (worker.proto), as of the latest round. The event loop reads it.
        self.interval_ms = 0
        # How long the core thread's latest calls waited for the event loop. The event loop sets it.
        self.loop_lag_s = 0.0
        # How long the latest entry took to apply. The engine sets it before it passes on that entry's results.
        self.entry_s = 0.0
        # When the latest single create arrived.
        self.sent_s = -math.inf
        self.leases, self.fires = BatchCost(), BatchCost()
        # The moving average of a round's duration, including the wait for the event loop.
        self._round_s = 0.0
        # When each busy stream was last active, by its id, oldest first.
        self._busy_s: OrderedDict[int, float] = OrderedDict()

    def note_busy(self, stream_id: int, now_s: float) -> None:
        self._busy_s[stream_id] = now_s
        self._busy_s.move_to_end(stream_id)

    def note_round(self, took_s: float) -> None:
        self._round_s += (took_s - self._round_s) * _WEIGHT

    @property
    def slowdown(self) -> float:
        """The factor by which the node thins out its messages with workers. It is 1 while rounds take no time."""
        return 1 + self._round_s / _DOUBLING_S

    def interval_for(self, streams: int, *, is_full: bool = False) -> float:
        """Returns the exchange interval for this many busy streams, in seconds."""
        least_s = max(0, streams - FEW_STREAMS) * INTERVAL_PER_STREAM_S
        stretched_s = min(least_s * self.slowdown, math.inf if is_full else _MOST_ROUNDS * self._round_s + _COVERED_S)
        return min(max(least_s, stretched_s), LONGEST_INTERVAL_S)

    def set_interval(self, now_s: float, *, has_backlog: bool, is_full: bool = False, open_streams: int = 0) -> None:
        """`is_full` says whether the latest round lacked the room for some stream's lease."""
        while self._busy_s and next(iter(self._busy_s.values())) < now_s - BUSY_FOR_S - self.interval_ms / 1000:
            self._busy_s.popitem(last=False)
        streams = max(len(self._busy_s), open_streams if self._round_s > _ALL_BUSY_FROM_S else 0)
        # An interval of 0 invites workers to spread their credit over all nodes, which suits only lone jobs.
        self.interval_ms = max(int(self.interval_for(streams, is_full=is_full) * 1000), int(has_backlog))

    def batch_s(self, now_s: float) -> float:
        return BATCH_BESIDE_SENDERS_S if now_s < self.sent_s + BUSY_FOR_S else BATCH_S

    def lease_limit(self, now_s: float) -> int:
        """Returns the most executions that the next round leases."""
        return self.leases.fitting(self.batch_s(now_s), LEASE_LIMIT)

    @property
    def unpaced_limit(self) -> int:
        """The most of those for workers without exchanges."""
        return 1 if self.loop_lag_s > _LAGGING_S else UNPACED_LIMIT
