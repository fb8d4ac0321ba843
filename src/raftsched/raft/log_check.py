"""Verifies the checksums of all entries that a Raft log has on disk.

The scan may run on another thread while the core thread keeps changing the log. A node's verification and `raftsched
repair` use it, through `RaftLog.check`.
"""

from collections.abc import Callable
from typing import Any

import lmdb

from raftsched.model.errors import StoreCorrupt
from raftsched.raft import log_records as records
from raftsched.raft.log_records import LogState

# The number of entries read per transaction. LMDB cannot reuse freed pages while a read transaction is open.
SLICE_ENTRIES = 256


def check_log(
    environment: lmdb.Environment, entries: Any, states: Any, pause: Callable[[], None] = lambda: None
) -> int:
    """Returns the number of entries verified. Raises StoreCorrupt at the first corrupt or missing entry.

    `entries` and `states` are the log's two LMDB databases. `pause` is called between transactions; it may sleep, or
    raise to abort the scan.
    """
    checked, index, last = 0, 0, 0
    while True:
        with environment.begin(buffers=True) as txn:
            packed = txn.get(records.STATE_KEY, db=states)
            state = LogState.unpack(bytes(packed)) if packed is not None else LogState()
            with txn.cursor(entries) as cursor:
                last = records.index_of(cursor.key()) if cursor.last() else state.base_index
                # The log may have been compacted or truncated since the last transaction.
                first = max(index, state.base_index + 1)
                index = min(first + SLICE_ENTRIES, last + 1)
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
