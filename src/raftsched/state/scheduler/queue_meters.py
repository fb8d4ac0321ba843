"""Measures a queue's throughput and the age of its ready executions, for queues.py.

The figures appear in status output and metrics. No replicated decision depends on them.
"""

from enum import IntEnum
from heapq import heappop, heappush

RATE_WINDOW_MS = 60_000
_BUCKET_MS = 5_000


class Flow(IntEnum):
    """The kinds of execution events whose rates are measured."""

    READY = 0
    LEASED = 1
    SUCCEEDED = 2
    FAILED = 3


class Rates:
    """Counts events over a sliding window, in buckets of five seconds.

    The core thread counts, and any thread may read. The newest bucket stays, however old it is.
    """

    __slots__ = ("_buckets", "first_ms")

    def __init__(self) -> None:
        # The start time of each recent bucket with its count for each flow, oldest first. A new bucket replaces the
        # whole list, so that readers need no lock.
        self._buckets: list[tuple[int, list[int]]] = []
        # The time of the first event. Events from before a restart or an installed snapshot are unknown.
        self.first_ms: int | None = None

    def count(self, flow: Flow, count: int, now_ms: int) -> None:
        start_ms = now_ms - now_ms % _BUCKET_MS
        if not self._buckets or self._buckets[-1][0] != start_ms:
            recent = [bucket for bucket in self._buckets if start_ms - RATE_WINDOW_MS <= bucket[0] < start_ms]
            self._buckets = [*recent, (start_ms, [0] * len(Flow))]
            if self.first_ms is None:
                self.first_ms = now_ms
        self._buckets[-1][1][flow] += count

    def per_s(self, now_ms: int, window_ms: int = RATE_WINDOW_MS) -> list[float]:
        """Returns the events per second of each flow. The window is extended back to the start of a bucket."""
        from_ms = now_ms - now_ms % _BUCKET_MS - window_ms
        recent = [counts for start_ms, counts in self._buckets if from_ms <= start_ms <= now_ms]
        return [sum(counts[flow] for counts in recent) * 1000 / (now_ms - from_ms) for flow in Flow]


class ReadyAges:
    """A histogram of a queue's ready executions by the second in which they became ready. The core thread changes it.

    Invariant: `count` is the sum of `_counts`, and the top of `_heap` is the smallest key of `_counts`.
    """

    __slots__ = ("_counts", "_heap", "count")

    def __init__(self) -> None:
        self.count = 0
        # The number of executions by the second in which they became ready. Holds no zeros.
        self._counts: dict[int, int] = {}
        # A min-heap of the seconds in `_counts`. Items below the top may be stale.
        self._heap: list[int] = []

    @property
    def oldest_ms(self) -> int:
        return self._heap[0] * 1000

    def add(self, ready_ms: int, count: int) -> None:
        second = ready_ms // 1000
        if second not in self._counts:
            heappush(self._heap, second)
        self._counts[second] = self._counts.get(second, 0) + count
        self.count += count

    def remove(self, ready_ms: int, count: int) -> None:
        """Removes `count` of the executions that became ready in the second of `ready_ms`."""
        second = ready_ms // 1000
        self.count -= count
        self._counts[second] -= count
        if self._counts[second]:
            return
        del self._counts[second]
        while self._heap and self._heap[0] not in self._counts:
            heappop(self._heap)
        if len(self._heap) > 2 * len(self._counts):
            self._heap = sorted(self._counts)
