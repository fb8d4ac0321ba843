"""Runs one page of a filtered search on the event loop, with a bounded cost.

The search proceeds in short slices, each in its own read transaction, and yields to jobs between them
(store/pacing.py). It therefore never delays worker heartbeats. A page that exhausts its budget ends early, possibly
without items, and the client continues with the next page token.

A search in payloads cannot keep its slices that short. Its page is a single slice, which runs on the search thread.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from typing import Generic, TypeVar

from google.protobuf.message import Message

from raftsched.api.search.search_thread import on_search_thread
from raftsched.state.queries.pages import PAGE_MAX_BYTES, Position
from raftsched.state.queries.search.progress import Found, Progress
from raftsched.store.environment import Store, View
from raftsched.store.meta import id_gaps
from raftsched.store.pacing import PacedRead
from raftsched.v1 import job_pb2

Item = TypeVar("Item", bound=Message)

# The budgets of a slice and of a page. Cost is in units of roughly a microsecond. The time limits apply when the
# machine is busy or the disk cache is cold.
SLICE_COST = 2_000
SLICE_S = 0.002
PAGE_MAX_COST = 30_000
PAGE_S = 0.03
# The time limit does not end a page below this cost, so that a short search is complete in one page on any machine.
PAGE_LEAST_COST = 8_000
# After this time a page ends at any cost, so that its pauses on a busy node do not exceed the caller's timeout.
PAGE_LONGEST_S = 1.0
# A scan decodes rows in batches, and ends with its slice. So that the rest of a batch is not decoded in vain, the scan
# continues within this budget, and leaves its progress reports to the next slices.
READ_AHEAD_COST = 500
READ_AHEAD_S = 0.0005


class SearchPage(Generic[Item, Position]):
    """One page of a search.

    `scan` yields the rows from a position on, each with its cost and, if it matches, its content. `make` turns a match
    into an item, or returns None to skip it. `match_cost` is the additional cost of each call of `make`.
    """

    def __init__(
        self,
        scan: Callable[[View, Position], Iterable[Progress[Position]]],
        make: Callable[[View, int, bytes], Item | None],
        *,
        limit: int,
        match_cost: int = 0,
    ) -> None:
        self._scan, self._make, self._limit, self._match_cost = scan, make, limit, match_cost
        self._clock = asyncio.get_running_loop().time
        self._began_s = self._clock()
        self._cost = self._size_bytes = 0
        self.items: list[Item] = []
        # The progress reports that were read ahead, from the position at which the last slice ended. They are valid
        # only for views of the same applied index, because a later entry may remove what their rows refer to.
        self._ahead: deque[Progress[Position]] = deque()
        self._ahead_index = 0

    async def fill(self, store: Store, position: Position, *, on_thread: bool = False) -> Position | None:
        """Collects `items` from `position` on.

        Returns the position of the next page, or None if the search is complete.
        """
        if on_thread:
            return await on_search_thread(lambda: self._fill_at_once(store, position))
        read = PacedRead(store.pace)
        while True:
            with store.read() as view:
                following = self._slice(view, position)
            if following is None or self._has_ended():
                return following
            position = following
            await give_way_on_loop(read)

    def _fill_at_once(self, store: Store, start: Position) -> Position | None:
        has_ended = False
        with store.read() as view:
            for position, cost, found in self._scan(view, start):
                if has_ended:
                    return position
                self._add(view, cost, found)
                has_ended = self._has_ended()
        return None

    def _slice(self, view: View, start: Position) -> Position | None:
        """Scans from `start` until the slice's budget is used up. Returns the next position, or None at the end."""
        end_cost, end_s = min(self._cost + SLICE_COST, PAGE_MAX_COST), self._clock() + SLICE_S
        is_over = False
        for progress in (reports := self._reports(view, start)):
            position, cost, found = progress
            if is_over:
                self._read_ahead(progress, reports)
                return position
            self._add(view, cost, found)
            is_over = self._cost >= end_cost or self._clock() >= end_s or (found is not None and self._is_full())
        return None

    def _add(self, view: View, cost: int, found: Found | None) -> None:
        self._cost += cost
        if found is not None:
            self._cost += self._match_cost
            if (item := self._make(view, *found)) is not None:
                self.items.append(item)
                self._size_bytes += item.ByteSize()

    def _reports(self, view: View, start: Position) -> Iterator[Progress[Position]]:
        """Yields the progress reports from `start` on: those in `_ahead`, and then those of a new scan."""
        if (index := view.state().applied_index) != self._ahead_index:
            self._ahead, self._ahead_index = deque(), index
        while len(self._ahead) > 1:
            yield self._ahead.popleft()
        yield from self._scan(view, self._ahead.pop().position if self._ahead else start)

    def _read_ahead(self, unused: Progress[Position], later: Iterator[Progress[Position]]) -> None:
        """Keeps the progress report at which a slice ends, and some later ones if the slice has begun a scan."""
        self._ahead.appendleft(unused)
        if len(self._ahead) > 1 or self._is_full():
            return
        cost, wanted, end_s = unused.cost, self._limit - len(self.items), self._clock() + READ_AHEAD_S
        while wanted and cost < READ_AHEAD_COST and self._clock() < end_s and (progress := next(later, None)):
            self._ahead.append(progress)
            cost, wanted = cost + progress.cost, wanted - (progress.found is not None)

    def _has_ended(self) -> bool:
        limit_s = PAGE_S if self._cost >= PAGE_LEAST_COST else PAGE_LONGEST_S
        return self._is_full() or self._clock() - self._began_s >= limit_s

    def _is_full(self) -> bool:
        return len(self.items) == self._limit or self._size_bytes >= PAGE_MAX_BYTES or self._cost >= PAGE_MAX_COST


async def give_way_on_loop(read: PacedRead) -> None:
    """Pauses between two slices of a search that runs on the event loop."""
    with closing(read.pause()) as waits_s:
        for wait_s in waits_s:
            await asyncio.sleep(wait_s)


def job_progress(store: Store, start: int, reached: int, end: int) -> job_pb2.SearchProgress:
    """Returns the `progress` of a scan over job ids, without those that a restore has skipped."""
    with store.read() as view:
        return progress(*(id_gaps.jobs_until(view, job) for job in (start, reached, end)))


def execution_progress(view: View, newest: int, reached: int) -> job_pb2.SearchProgress:
    """Like `job_progress`, for a scan from the execution `newest` down to the first."""
    return progress(id_gaps.executions_until(view, newest), id_gaps.executions_until(view, reached), 0)


def progress(start: int, reached: float, end: int) -> job_pb2.SearchProgress:
    """Returns how far a scan has come from `start` towards `end`. These are ids or times, in either direction."""
    return job_pb2.SearchProgress(fraction=min(max((reached - start) / (end - start), 0), 1) if end != start else 0)
