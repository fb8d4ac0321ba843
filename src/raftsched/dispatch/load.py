"""Measures how busy a node is with its workers, and derives from that how often they should send messages."""

import math
from collections import OrderedDict, deque

# Each busy stream lengthens the exchange interval by this much. So a node gets about the same number of messages a
# second from a fleet of any size, and each message carries more executions as the fleet grows.
INTERVAL_PER_STREAM_S = 0.0006
LONGEST_INTERVAL_S = 2.0
# Delays stretch the interval further. It doubles at this delay, by a moving average with this weight.
_DOUBLING_S = 0.3
_ROUND_WEIGHT = 0.2
# Single creates need the event loop too. Without a backlog, this many a second double the interval, up to the longest.
_DOUBLING_CREATES_PER_S = 300
LONGEST_FOR_CREATES_S = 0.4
_EXCLUSIVE_FOR_S = 10.0
# This many streams are served without any pacing.
FEW_STREAMS = 8
# Workers without exchanges know no interval, and send several messages for each execution. They are paced by their
# leases instead: a round stops serving them after this many executions, or after one lease while the event loop lags.
UNPACED_LIMIT = 128
_LAGGING_S = 0.02
# A stream counts as busy for one interval and this long after its last lease or report.
BUSY_FOR_S = 1.0
# A node is overloaded once every round has had this delay for OVERLOADED_AFTER_S. As in CoDel, the shortest delay
# counts, because that distinguishes a standing queue from a burst.
OVERLOADED_DELAY_S = 0.2
OVERLOADED_AFTER_S = 3.0
# This interval counts like that delay, because it is longer than a worker's prefetch may last.
OVERLOADED_INTERVAL_MS = 1_000
# A delay is remembered for this long, and so is an overload.
REMEMBERED_S = 3.0
# A node cannot see how long messages wait in its connections, so workers get this multiple of its delay as grace.
_GRACE_PER_DELAY = 4


def grace_ms(delay_ms: int, session_ttl_ms: int) -> int:
    """Returns how much later a worker's deadlines expire while a node is this far behind."""
    return min(_GRACE_PER_DELAY * delay_ms, session_ttl_ms) if delay_ms >= OVERLOADED_DELAY_S * 1000 else 0


class Load:
    """The load of one node. The core thread changes it, except for `loop_lag_s`. All times are monotonic.

    A round's *delay* is the longest time for which a worker has waited in it, for a confirmation or for a lease of
    executions that were ready.
    """

    def __init__(self) -> None:
        # The value of NodeExchange.interval_ms (worker.proto), as of the latest round. The event loop reads it.
        self.interval_ms = 0
        # How long the core thread's latest calls waited for the event loop. The event loop sets it.
        self.loop_lag_s = 0.0
        # The moving average of the delay, without the lease waits of workers that use no exchanges.
        self._mean_delay_s = 0.0
        # The moving average of creates a second, over about one second, and its time.
        self.creates_per_s, self._counted_s = 0.0, -math.inf
        # When each busy stream was last active, by its id, oldest first.
        self._busy_s: OrderedDict[int, float] = OrderedDict()
        # (end, delay) of those recent rounds whose delay no later round has reached. So the first has the longest.
        self._peaks: deque[tuple[float, float]] = deque()
        # The ends of the first and the last of the latest rounds, if all had OVERLOADED_DELAY_S. Otherwise None.
        self._slow_s: tuple[float, float] | None = None
        self._overloaded_until_s = float("-inf")

    def note_busy(self, stream_id: int, now_s: float) -> None:
        self._busy_s[stream_id] = now_s
        self._busy_s.move_to_end(stream_id)

    def note_creates(self, count: int, now_s: float) -> None:
        self.creates_per_s = self.creates_per_s * math.exp(self._counted_s - now_s) + count
        self._counted_s = now_s

    def set_interval(self, now_s: float, *, has_backlog: bool, exclusive_s: float = -math.inf) -> None:
        """`exclusive_s` is the time of the latest lease whose outcome creates should not delay."""
        while self._busy_s and next(iter(self._busy_s.values())) < now_s - BUSY_FOR_S - self.interval_ms / 1000:
            self._busy_s.popitem(last=False)
        stretch = 1 + self._mean_delay_s / _DOUBLING_S
        interval_s = (len(self._busy_s) - FEW_STREAMS) * INTERVAL_PER_STREAM_S * stretch
        self.note_creates(0, now_s)
        if not has_backlog and now_s > exclusive_s + _EXCLUSIVE_FOR_S:
            shared_s = interval_s * (1 + self.creates_per_s / _DOUBLING_CREATES_PER_S)
            interval_s = max(interval_s, min(shared_s, LONGEST_FOR_CREATES_S))
        # An interval of 0 invites workers to spread their credit over all nodes, which suits only lone jobs.
        self.interval_ms = max(int(min(interval_s, LONGEST_INTERVAL_S) * 1000), int(has_backlog))

    def round_ended(self, waited_s: float, paced_waited_s: float, now_s: float) -> None:
        """Records the longest wait in a round: of any worker, and of those that an interval can slow down."""
        # Messages also wait for the event loop, once in each direction.
        lag_s = 2 * self.loop_lag_s
        delay_s = waited_s + lag_s
        self._mean_delay_s += (paced_waited_s + lag_s - self._mean_delay_s) * _ROUND_WEIGHT
        while self._peaks and self._peaks[-1][1] <= delay_s:
            self._peaks.pop()
        self._peaks.append((now_s, delay_s))
        if delay_s < OVERLOADED_DELAY_S and self.interval_ms < OVERLOADED_INTERVAL_MS:
            self._slow_s = None
        elif self._slow_s is None or now_s - delay_s > self._slow_s[1] + OVERLOADED_DELAY_S:
            # No worker has waited for a while before this round, so there was no standing queue.
            self._slow_s = now_s, now_s
        else:
            self._slow_s = self._slow_s[0], now_s
            if now_s - self._slow_s[0] >= OVERLOADED_AFTER_S:
                self._overloaded_until_s = now_s + REMEMBERED_S

    @property
    def unpaced_limit(self) -> int:
        """The most executions that the next round leases to workers without exchanges."""
        return 1 if self.loop_lag_s > _LAGGING_S else UNPACED_LIMIT

    def delay_ms(self, now_s: float) -> int:
        """Returns the longest delay of the recent rounds."""
        while self._peaks and self._peaks[0][0] < now_s - REMEMBERED_S:
            self._peaks.popleft()
        return int(self._peaks[0][1] * 1000) if self._peaks else 0

    def is_overloaded(self, now_s: float) -> bool:
        """Whether the node is the bottleneck, so that more workers would not run more executions."""
        return now_s < self._overloaded_until_s
