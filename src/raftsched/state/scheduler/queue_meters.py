"""Measures a queue: the age of its ready executions, and its rates. No replicated decision depends on these."""

from enum import IntEnum
from heapq import heappop, heappush

RATE_WINDOW_MS = 60_000
_STEP_MS = 5_000


class Flow(IntEnum):
    """The events of an execution that have a rate."""

    READY = 0
    LEASED = 1
    SUCCEEDED = 2
    FAILED = 3


class Rates:
    """Counts events in steps of a few seconds. The core thread counts, and any thread reads."""

    __slots__ = ("_steps",)

    def __init__(self) -> None:
        # The start of each step, with a count for each flow.
        self._steps: list[tuple[int, list[int]]] = []

    def count(self, flow: Flow, count: int, now_ms: int) -> None:
        start_ms = now_ms - now_ms % _STEP_MS
        if not self._steps or self._steps[-1][0] != start_ms:
            recent = [step for step in self._steps if start_ms - RATE_WINDOW_MS <= step[0] < start_ms]
            self._steps = [*recent, (start_ms, [0] * len(Flow))]
        self._steps[-1][1][flow] += count

    def per_s(self, now_ms: int, window_ms: int = RATE_WINDOW_MS) -> list[float]:
        """The rate of each flow, over the window and the rest of its first step."""
        from_ms = now_ms - now_ms % _STEP_MS - window_ms
        recent = [counts for start_ms, counts in self._steps if from_ms <= start_ms <= now_ms]
        return [sum(counts[flow] for counts in recent) * 1000 / (now_ms - from_ms) for flow in Flow]


class ReadyAges:
    """Counts a queue's ready executions by the second in which they became ready."""

    __slots__ = ("_counts", "_heap", "count")

    def __init__(self) -> None:
        self.count = 0
        self._counts: dict[int, int] = {}
        # The keys of _counts. Entries other than the first may be outdated.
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
        """Executions of an unknown time, such as the 0 of level 1, are taken to be the oldest."""
        self.count -= count
        while count:
            second = ready_ms // 1000 if ready_ms // 1000 in self._counts else self._heap[0]
            taken = min(count, self._counts[second])
            count -= taken
            self._counts[second] -= taken
            if not self._counts[second]:
                del self._counts[second]
            while self._heap and self._heap[0] not in self._counts:
                heappop(self._heap)
        if len(self._heap) > 2 * len(self._counts):
            self._heap = sorted(self._counts)
