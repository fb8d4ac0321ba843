"""How much work a worker asks for: enough to keep its handlers busy, not so much that it waits here for a slot."""

import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass

# Held work should begin within about this.
_WINDOW_S = 0.5
# A worker is quick if it asks for so many executions for each of its handler slots.
_QUICK_PER_SLOT = 4
# Smaller grants are not worth waiting for, and larger ones save little more.
_SMALLEST_LUMP = 128
_LARGEST_LUMP = 2_000
# One lump runs while the others are on their way.
_FEWEST_LUMPS = 3


class CreditPolicy:
    """How many executions to hold or have on the way: at most max(2 × concurrency, half a second's work)."""

    def __init__(self, *, concurrency: int, limit: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._concurrency = concurrency
        self._limit = max(limit, concurrency)
        self._clock = clock
        # (time, executions completed until then), the oldest one just outside the window.
        self._samples: deque[tuple[float, int]] = deque([(clock(), 0)])

    def target(self, completed: int) -> int:
        """`completed`: executions finished since the worker began."""
        now_s = self._clock()
        samples = self._samples
        # One sample in 10 ms is exact enough, and bounds their number.
        if now_s - samples[-1][0] >= 0.01:
            samples.append((now_s, completed))
        while len(samples) > 1 and samples[1][0] <= now_s - _WINDOW_S:
            samples.popleft()
        lately = completed - samples[0][1]
        # Slow handlers prefetch nothing; those that finish in the window are replaced as fast as they finish.
        return min(self._limit, max(self._concurrency + min(lately, self._concurrency), lately))


@dataclass(slots=True)
class CreditLine:
    """The credit of one stream: totals since it began."""

    granted: int = 0
    received: int = 0

    @property
    def outstanding(self) -> int:
        return self.granted - self.received

    def receive(self, count: int) -> None:
        """Counts executions that have arrived, possibly on credit that was withdrawn meanwhile."""
        self.received += count
        self.granted = max(self.granted, self.received)


def lump(target: int, *, slots: int, streams: int) -> int:
    """The least credit that a quick worker grants a stream at once; 0 for any other worker.

    A grant comes back as a lease, whose ack frees the same credit again. Small grants would therefore stay small.
    """
    lumps = max(streams, _FEWEST_LUMPS)
    # `spread` rounds up, which leaves the last stream a little less than its share.
    size = min((target - slots) // lumps - lumps, _LARGEST_LUMP)
    return size if size >= _SMALLEST_LUMP and target >= _QUICK_PER_SLOT * slots else 0


def spread(free: int, lines: Sequence[CreditLine], *, least: int = 1) -> list[CreditLine]:
    """Grants up to `free` more executions, so that the lines' outstanding credit evens out.

    Returns the lines raised. None is raised by less than `least`: each takes a message.
    """
    by_need = sorted(lines, key=lambda line: line.outstanding)[: max(1, free // least)]
    height = _height(free, by_need)
    raised: list[CreditLine] = []
    for line in by_need:
        grant = min(free, height - line.outstanding)
        if grant < least:
            break
        line.granted += grant
        free -= grant
        raised.append(line)
    return raised


def _height(free: int, by_need: Sequence[CreditLine]) -> int:
    """The height that the lowest of these lines reach, rounded up, when `free` is poured over them."""
    total = free
    for count, line in enumerate(by_need, start=1):
        total += line.outstanding
        height = -(-total // count)
        if count == len(by_need) or height <= by_need[count].outstanding:
            return height
    return 0
