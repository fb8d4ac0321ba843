"""Flow control: decides how much credit a worker grants to the nodes, and how to split it among its streams.

Credit is the number of executions that the worker is willing to receive. The aim is to keep every handler slot busy
without leasing work that then waits on this worker. `Link` applies these decisions.
"""

import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass

# The worker prefetches about as many executions as its handlers finish in this time.
_WINDOW_S = 0.5
# A worker counts as high-throughput when its target is at least this many executions per handler slot.
_QUICK_PER_SLOT = 4
# Bounds on the bulk grant of a high-throughput worker. Smaller grants are not worth waiting for, and larger ones save
# little more.
_SMALLEST_LUMP = 128
_LARGEST_LUMP = 2_000
# The target is split into at least this many bulk grants, so that one runs while the others are in flight.
_FEWEST_LUMPS = 3


class CreditPolicy:
    """Computes the target: the number of executions that the worker should have leased or requested.

    The target follows the recent throughput. With a concurrency of 10 it is 10 if nothing finished in the last half
    second, 14 if 4 finished, 20 if 10 to 20 finished, and 500 if 500 finished. It never exceeds `limit`, unless
    `concurrency` does. Only the event loop uses this class.
    """

    def __init__(self, *, concurrency: int, limit: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._concurrency = concurrency
        self._limit = max(limit, concurrency)
        self._clock = clock
        # (monotonic time, total of finished executions at that time), oldest first. Invariant: the deque is never
        # empty, and after `target` at most its first sample is older than the window.
        self._samples: deque[tuple[float, int]] = deque([(clock(), 0)])

    def target(self, completed: int) -> int:
        """Returns the current target. `completed` is the number of executions finished since the worker started."""
        now_s = self._clock()
        samples = self._samples
        # One sample per 10 ms is precise enough, and bounds the size of the deque.
        if now_s - samples[-1][0] >= 0.01:
            samples.append((now_s, completed))
        while len(samples) > 1 and samples[1][0] <= now_s - _WINDOW_S:
            samples.popleft()
        lately = completed - samples[0][1]
        # Slow handlers get no prefetch. Each execution that finished within the window earns one prefetched execution.
        return min(self._limit, max(self._concurrency + min(lately, self._concurrency), lately))


@dataclass(slots=True)
class CreditLine:
    """The credit of one stream, as running totals since the stream connected. Only the event loop changes them.

    `granted` is the total that the worker has allowed the node to send, and `received` the total that has arrived.
    Invariant: `granted >= received`.
    """

    granted: int = 0
    received: int = 0

    @property
    def outstanding(self) -> int:
        return self.granted - self.received

    def receive(self, count: int) -> None:
        """Counts executions that have arrived.

        They may exceed the credit if it was withdrawn while they were in flight.
        """
        self.received += count
        self.granted = max(self.granted, self.received)


def lump(target: int, *, slots: int, streams: int) -> int:
    """Returns the smallest grant that a high-throughput worker sends on a stream, or 0 for any other worker.

    Each grant comes back as a lease, and finishing that lease frees the same amount of credit. Without a minimum, small
    grants would therefore stay small.
    """
    lumps = max(streams, _FEWEST_LUMPS)
    # `distribute` rounds up, so the last stream gets slightly less than an even part. Subtracting `grants` allows for
    # that.
    size = min((target - slots) // lumps - lumps, _LARGEST_LUMP)
    return size if size >= _SMALLEST_LUMP and target >= _QUICK_PER_SLOT * slots else 0


def spread(free: int, lines: Sequence[CreditLine], *, least: int = 1) -> list[CreditLine]:
    """Grants up to `free` more executions, so that the outstanding credit of the streams evens out.

    Returns the credits that were raised. None is raised by less than `least`, because each grant costs a message.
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
    """Returns the outstanding credit, rounded up, that the lowest streams reach when `free` is used to level them.

    For example, outstanding credits of 0, 2 and 10 with `free=4` give 3. `by_need` is sorted in ascending order.
    """
    total = free
    for count, line in enumerate(by_need, start=1):
        total += line.outstanding
        height = -(-total // count)
        if count == len(by_need) or height <= by_need[count].outstanding:
            return height
    return 0
