"""Measures how far a node is behind with its workers, and whether it is overloaded."""

from collections import deque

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
    """The load of one node. The core thread changes it. All times are monotonic.

    A round's *delay* is the longest time for which a worker has waited in it, for a confirmation or for a lease of
    executions that were ready.
    """

    def __init__(self) -> None:
        # (end, delay) of those recent rounds whose delay no later round has reached. So the first has the longest.
        self._peaks: deque[tuple[float, float]] = deque()
        # The ends of the first and the last of the latest rounds, if all had OVERLOADED_DELAY_S. Otherwise None.
        self._slow_s: tuple[float, float] | None = None
        self._overloaded_until_s = float("-inf")

    def round_ended(self, delay_s: float, interval_ms: int, now_s: float) -> None:
        """Records a round's delay, and the exchange interval during it."""
        while self._peaks and self._peaks[-1][1] <= delay_s:
            self._peaks.pop()
        self._peaks.append((now_s, delay_s))
        if delay_s < OVERLOADED_DELAY_S and interval_ms < OVERLOADED_INTERVAL_MS:
            self._slow_s = None
        elif self._slow_s is None or now_s - delay_s > self._slow_s[1] + OVERLOADED_DELAY_S:
            # No worker has waited for a while before this round, so there was no standing queue.
            self._slow_s = now_s, now_s
        else:
            self._slow_s = self._slow_s[0], now_s
            if now_s - self._slow_s[0] >= OVERLOADED_AFTER_S:
                self._overloaded_until_s = now_s + REMEMBERED_S

    def delay_ms(self, now_s: float) -> int:
        """Returns the longest delay of the recent rounds."""
        while self._peaks and self._peaks[0][0] < now_s - REMEMBERED_S:
            self._peaks.popleft()
        return int(self._peaks[0][1] * 1000) if self._peaks else 0

    def is_overloaded(self, now_s: float) -> bool:
        """Whether the node is the bottleneck, so that more workers would not run more executions."""
        return now_s < self._overloaded_until_s
