"""Reads the log's table of entries as a whole: its extent and terms at a start, and every entry in a verification.

Each function raises StoreCorrupt, which names the corrupt record, or lmdb.Error.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from typing import Any

import lmdb

from raftsched.model.errors import StoreCorrupt
from raftsched.raft import log_records as records

# `check_entries` reads this many entries per transaction. LMDB cannot reuse freed pages while a transaction is open.
CHECK_SLICE_ENTRIES = 256


def last_index(txn: Any, entries: Any, base_index: int) -> int:
    """Returns the index of the last entry, and checks that the table has as many entries as follow the base."""
    cursor, last = txn.cursor(entries), base_index + int(txn.stat(entries)["entries"])
    ends = [records.index_of(cursor.key()) for move in (cursor.first, cursor.last) if move()]
    if ends == ([base_index + 1, last] if last > base_index else []):
        return last
    for index, key in enumerate(txn.cursor(entries).iternext(values=False), base_index + 1):
        if records.index_of(key) != index:
            raise StoreCorrupt(f"log entry {index} is missing, {records.index_of(key)} follows")
    raise StoreCorrupt("the log's count of its entries is wrong")


def term_starts(txn: Any, entries: Any, indexes: range, base_term: int) -> Iterator[tuple[int, int]]:
    """Yields (first index, term) for each term among `indexes`. Terms never decrease, so bisection finds them."""

    def term_at(index: int) -> int:
        return records.read_entry(txn, entries, index).term

    before = base_term
    while indexes:
        if (term := term_at(indexes[0])) < before:
            raise StoreCorrupt(f"log entry {indexes[0]} has term {term}, the one before it {before}")
        yield indexes[0], term
        indexes, before = indexes[bisect_right(indexes, term, lo=1, key=term_at) :], term


def check_entries(
    environment: lmdb.Environment, entries: Any, states: Any, pause: Callable[[], None] = lambda: None
) -> int:
    """Verifies the checksums of all entries on disk, and returns their number.

    Raises StoreCorrupt at the first corrupt or missing entry. The scan may run on another thread while the core thread
    keeps changing the log. `entries` and `states` are the log's two LMDB databases. `pause` is called between
    transactions; it may sleep, or raise to abort the scan.
    """
    checked, index, last = 0, 0, 0
    while True:
        with environment.begin(buffers=True) as txn:
            state = records.read_state(txn, states)
            with txn.cursor(entries) as cursor:
                last = records.index_of(cursor.key()) if cursor.last() else state.base_index
                # The log may have been compacted or truncated since the last transaction.
                first = max(index, state.base_index + 1)
                index = min(first + CHECK_SLICE_ENTRIES, last + 1)
                checked += _check_slice(cursor, first, index)
                if index > last:
                    return checked
        pause()


def _check_slice(cursor: Any, first: int, end: int) -> int:
    cursor.set_range(records.key(first))
    for index in range(first, end):
        found = cursor.key()
        if found != records.key(index):
            raise StoreCorrupt(f"log entry {index} is missing")
        records.unpack_entry(index, cursor.value())
        cursor.next()
    return max(0, end - first)
