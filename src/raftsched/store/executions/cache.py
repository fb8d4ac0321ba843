"""Keeps recently written executions in memory, so that a lease need not read an execution block for each one.

An execution's row is cached in two parts: its fixed-size *record*, and its optional *tail* with the latest error.
"""

import mmap
from collections.abc import Collection

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask
from raftsched.store.executions.batch import RECORD, ExecutionBatch
from raftsched.store.id_cache import IdCache

# The cache's capacity in executions, which take 95 bytes each: initially, at most, and after it has shrunk.
FIRST_SLOTS, MOST_SLOTS, KEPT_SLOTS = 1 << 7, 1 << 21, 1 << 16
# Once the tails total this many bytes, all executions with tails are evicted.
MOST_TAIL_BYTES = 32 << 20
_TAIL_OVERHEAD_BYTES = 120
_FILTER_MASK = (1 << 20) - 1
# A cache that is this many times as large as the backlog shrinks, which empties it.
_OVERSIZED = 128
# The cache provides for a backlog whose ids span up to this many times its size.
_MOST_SPREAD = 3


class ExecutionCache:
    """A write-through cache, owned by the core thread. No decision may depend on what it holds.

    Invariant: if an execution is in `_records` and has a tail, that is in `_tails`.
    """

    def __init__(self) -> None:
        self._records = IdCache(RECORD, FIRST_SLOTS)
        self._tails: dict[int, bytes] = {}
        self._tail_bytes = 0
        # The newest execution when there was last no backlog.
        self._newest_when_idle = 0
        # About how many ids the backlog spans.
        self._id_spread = 0
        # A Bloom filter for the ids in `_tails`, indexed by an id's low bits. It saves most lookups in that dict.
        # A private mapping is zeroed page by page at first use. `np.zeros` may clear the whole MiB at once.
        self._may_have_tail = np.frombuffer(mmap.mmap(-1, _FILTER_MASK + 1, access=mmap.ACCESS_COPY), np.bool_)

    def fit(self, backlog: int, newest: int) -> None:
        """Sizes the cache for this many ready and leased executions, of which none has an id above `newest`."""
        if self._records.size > KEPT_SLOTS and self._records.size > backlog * _OVERSIZED:
            self._records.resize(KEPT_SLOTS)
        if not backlog:
            self._newest_when_idle, self._id_spread = newest, 0
            return
        # Executions collide if their ids lie further apart than there are slots, and fair leases leave old ones behind.
        self._id_spread = max(backlog, min(newest - self._newest_when_idle, _MOST_SPREAD * backlog))
        self._grow(self._id_spread)

    def expect(self, count: int) -> None:
        """Makes room for this many new executions, so that they do not evict the oldest ones of the backlog."""
        self._id_spread += count
        self._grow(self._id_spread)

    def _grow(self, ids: int) -> None:
        # A large cache takes several calls to grow, so it begins early.
        if (wanted := ids + ids // 8) >= self._records.size and self._records.size < MOST_SLOTS:
            self._records.resize(min(1 << wanted.bit_length(), MOST_SLOTS))

    @property
    def holds_backlog(self) -> bool:
        """Whether there is room for the whole backlog."""
        return self._id_spread <= self._records.size

    def missing(self, ids: Ints) -> Ints:
        return ids[~self._records.has(ids)]

    def row(self, execution: int) -> bytes | None:
        record = self._records.get_one(execution)
        return record and record + self._tails.get(execution, b"")

    def find(self, ids: Ints) -> tuple[ExecutionBatch, Mask]:
        """Returns those of the executions that are cached, and whether each id is."""
        records, is_cached = self._records.get(ids)
        tails = {execution: self._tails[execution] for execution in self._with_tails(ids)} if self._tails else {}
        return ExecutionBatch(ids, records, tails).where(is_cached), is_cached

    def put(self, batch: ExecutionBatch) -> None:
        self._grow(batch.ids.size)
        self._records.put(batch.ids, batch.records)
        if self._tails:
            self._forget_tails(batch.ids)
        if not batch.tails:
            return
        self._tails.update(batch.tails)
        self._may_have_tail[arrays.ints(list(batch.tails)) & _FILTER_MASK] = True
        self._tail_bytes += _size_bytes(batch.tails.values())
        if self._tail_bytes > MOST_TAIL_BYTES:
            self._records.forget(arrays.ints(list(self._tails)))
            self._tails, self._tail_bytes = {}, 0
            self._may_have_tail.fill(False)

    def forget(self, ids: Ints) -> None:
        self._records.forget(ids)
        self._forget_tails(ids)

    def _forget_tails(self, ids: Ints) -> None:
        self._tail_bytes -= _size_bytes(list(map(self._tails.pop, self._with_tails(ids))))

    def _with_tails(self, ids: Ints) -> list[int]:
        if not self._tails:
            return []
        return list(filter(self._tails.__contains__, ids[self._may_have_tail[ids & _FILTER_MASK]].tolist()))


def _size_bytes(tails: Collection[bytes]) -> int:
    return sum(map(len, tails)) + _TAIL_OVERHEAD_BYTES * len(tails)
