"""Remembers which parts of a ready queue wait for which limit, and unthrottles them when it may have capacity again."""

from collections.abc import Callable, Iterable
from heapq import heappop, heappush

# A method that unthrottles something, with its argument. The call does nothing if that has gone in the meantime.
Waiter = tuple[Callable[[int], None], int]


class Throttles:
    """Queues are given by id, and limits by slot (limits.py). Nothing here is stored, or changes what a lease gets.

    Invariant: `_waiters` and `_until_ms` have the same pairs of slot and queue. No other field has a queue that
    `_until_ms` lacks.
    """

    def __init__(self) -> None:
        # The queues whose own limit is exhausted.
        self.queues: set[int] = set()
        # By slot and queue. No inner dict is empty.
        self._waiters: dict[int, dict[int, set[Waiter]]] = {}
        # By queue and slot: when the rate limit refills, or None if time alone does not restore capacity.
        self._until_ms: dict[int, dict[int, int | None]] = {}
        # By queue: a min-heap of (time, slot). An item that disagrees with `_until_ms` is stale.
        self._refills: dict[int, list[tuple[int, int]]] = {}

    def wait(self, queue: int, slot: int, until_ms: int | None, *waiters: Waiter) -> None:
        self._waiters.setdefault(slot, {}).setdefault(queue, set()).update(waiters)
        times = self._until_ms.setdefault(queue, {})
        if until_ms is not None and until_ms != times.get(slot):
            heappush(self._refills.setdefault(queue, []), (until_ms, slot))
        times[slot] = until_ms

    def ease(self, slots: Iterable[int]) -> None:
        for slot in filter(self._waiters.__contains__, slots) if self._waiters else ():
            for queue, waiters in self._waiters.pop(slot).items():
                if self._until_ms[queue].pop(slot) is not None:
                    # This drops the stale items at the top of the heap.
                    self.refill_ms(queue)
                for unthrottle, argument in waiters:
                    unthrottle(argument)

    def refill_ms(self, queue: int) -> int | None:
        """Returns the earliest time at which a rate limit that throttles a part of the queue refills, or None."""
        heap = self._refills.get(queue)
        while heap:
            until_ms, slot = heap[0]
            if self._until_ms[queue].get(slot) == until_ms:
                return until_ms
            heappop(heap)
        return None

    def ease_refilled(self, queue: int, now_ms: int) -> None:
        while queue in self._refills and (refill_ms := self.refill_ms(queue)) is not None and refill_ms <= now_ms:
            self.ease([self._refills[queue][0][1]])

    def forget(self, queue: int) -> None:
        """Drops everything about a queue that has become empty."""
        if queue not in self._until_ms:
            return
        self.queues.discard(queue)
        self._refills.pop(queue, None)
        for slot in self._until_ms.pop(queue):
            del self._waiters[slot][queue]
            if not self._waiters[slot]:
                del self._waiters[slot]
