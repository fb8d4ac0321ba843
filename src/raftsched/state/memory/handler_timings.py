"""Collects one node's measurements by handler, until the node proposes them for the replicated history.

The work is done once for each handler in a batch and each bin of its histogram, and not for each execution.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Sequence
from heapq import nlargest
from itertools import islice

from raftsched.internal.v1.command_pb2 import HandlerCells
from raftsched.store import arrays
from raftsched.store.queues import handler_history_rows as layout
from raftsched.store.queues.handler_history_rows import (
    ATTEMPTS,
    BINS,
    BOUNDS_MS,
    BUCKET_MS,
    FAILED,
    FIELDS,
    RUN_MS,
    WAIT_MS,
    WAITS,
)
from raftsched.store.records.feed_rows import Source

# The values of one handler's cells, by the bucket's number times FIELDS plus the field.
_Sums = defaultdict[int, int]


class HandlerTimings:
    """The measurements that have not been taken yet. Only the core thread uses it.

    Invariant: `_found` is in the order of each handler's first measurement, and has at most twice MAX_HANDLERS items.
    """

    def __init__(self) -> None:
        self._found: dict[tuple[str, str], _Sums] = {}

    def __bool__(self) -> bool:
        return bool(self._found)

    def waited(self, source: Source, now_ms: int, waits_ms: Sequence[int]) -> None:
        sums = self._found.get((source.namespace, source.handler)) or self._add(source)
        bucket = now_ms // BUCKET_MS * FIELDS
        sums[bucket + WAITS] += len(waits_ms)
        sums[bucket + WAIT_MS] += sum(waits_ms)

    def ran(
        self, source: Source, now_ms: int, attempts: int, sorted_ms: Sequence[int], total_ms: int, *, failed: bool
    ) -> None:
        """`sorted_ms` has the run times of those attempts whose run time is known, and `total_ms` is their sum."""
        sums = self._found.get((source.namespace, source.handler)) or self._add(source)
        bucket = now_ms // BUCKET_MS * FIELDS
        sums[bucket + ATTEMPTS] += attempts
        if failed:
            sums[bucket + FAILED] += attempts
        sums[bucket + RUN_MS] += total_ms
        start, count = 0, len(sorted_ms)
        while start < count:
            following = bisect_right(BOUNDS_MS, sorted_ms[start])
            stop = bisect_left(sorted_ms, BOUNDS_MS[following], start) if following < BINS else count
            sums[bucket + following - 1] += stop - start
            start = stop

    def take(self, most: int, now_ms: int) -> list[HandlerCells]:
        """Removes and returns the measurements of the handlers that have waited longest."""
        base_ms = layout.bucket_of(now_ms)
        return [
            HandlerCells(
                namespace=namespace,
                handler=handler,
                base_ms=base_ms,
                cells=_packed(self._found.pop((namespace, handler)), base_ms),
            )
            for namespace, handler in [*islice(self._found, most)]
        ]

    def _add(self, source: Source) -> _Sums:
        if len(self._found) >= 2 * layout.MAX_HANDLERS:
            # New names arrive faster than they are taken. Those with the fewest cells are dropped.
            busiest = set(nlargest(layout.MAX_HANDLERS, self._found, key=lambda name: len(self._found[name])))
            self._found = {name: sums for name, sums in self._found.items() if name in busiest}
        sums = self._found[source.namespace, source.handler] = defaultdict(int)
        return sums


def _packed(sums: _Sums, base_ms: int) -> bytes:
    for place in [place for place in sums if place % FIELDS == WAIT_MS and sums[place] >= 1 << 24]:
        sums[place - WAIT_MS + layout.WAIT_S], sums[place] = divmod(sums[place], 1_000)
    places = arrays.ints([*sums])
    cells = layout.Cells(places // FIELDS * BUCKET_MS, places % FIELDS, arrays.ints([*sums.values()]))
    return layout.pack_cells(cells.where(cells.kept(base_ms) & (cells.value > 0)), base_ms)
