"""Writes the table `handler_history` (handler_history_rows.py), and keeps it within its bounds.

Invariant: each handler has one row with figures, and one index row whose key is that row's header plus the name.
"""

from collections.abc import Iterator
from itertools import chain, islice, takewhile

from raftsched.store import keys
from raftsched.store.cursors import keys_with_prefix, seek_back
from raftsched.store.queues import handler_history_rows as layout
from raftsched.store.queues.handler_history_rows import FIGURES, FREQUENT, HEADER_BYTES, RARE
from raftsched.store.writer import Writer

# A handler is FREQUENT from this many attempts on. The RARE are evicted first, so that a flood of names that are used
# once does not displace the history of real handlers.
_FREQUENT_ATTEMPTS = 10
# A row with no more cells than this keeps its short buckets, which tell more exactly when a change began.
_FEW_CELLS = 200
# For each standing, one call of `expire` removes up to this many handlers, and repairs up to this many.
_MAX_EXPIRED, _MAX_REWOUND = 100, 20


def add(writer: Writer, now_ms: int, name: bytes, base_ms: int, packed_cells: bytes) -> None:
    """Adds cells to a handler's row, and drops the row's expired cells. A new handler may evict another."""
    table, now_ms = writer.tables.handler_history, layout.bucket_of(now_ms)
    parts, bases_ms = [packed_cells], [base_ms]
    if before := writer.get(table, FIGURES + name):
        parts.insert(0, before[layout.CELLS_AT :])
        bases_ms.insert(0, layout.time_in(before))
        writer.delete(table, before[:HEADER_BYTES] + name)
    _, cells = layout.unpack_cells(parts, bases_ms)
    if not (cells := cells.where(cells.kept(now_ms))).value.size:
        writer.delete(table, FIGURES + name)
        return
    first_ms = max(int(cells.time_ms.min()), min(layout.first_time_in(before), now_ms) if before else 0)
    if cells.value.size > _FEW_CELLS:
        cells = cells._replace(time_ms=layout.coarsened(cells.time_ms, now_ms))
    cells = layout.summed(cells)
    if not before and writer.entries(table) >= 2 * layout.MAX_HANDLERS:
        _remove(writer, next(chain(_oldest_first(writer, RARE), _oldest_first(writer, FREQUENT))))
    is_frequent = int(cells.value[cells.field == layout.ATTEMPTS].sum()) >= _FREQUENT_ATTEMPTS
    header = (FREQUENT if is_frequent else RARE) + keys.pack_id(now_ms)
    writer.put(table, FIGURES + name, header + keys.pack_id(first_ms) + layout.pack_cells(cells, now_ms))
    writer.put(table, header + name, b"")


def expire(writer: Writer, now_ms: int) -> None:
    """Removes some handlers that have been idle for KEPT_MS, and rewrites some whose time a rewind has left ahead."""
    for standing in (RARE, FREQUENT):
        expired = takewhile(lambda key: layout.time_in(key) <= now_ms - layout.KEPT_MS, _oldest_first(writer, standing))
        for key in [*islice(expired, _MAX_EXPIRED)]:
            _remove(writer, key)
        for _ in range(_MAX_REWOUND):
            cursor = writer.cursor(writer.tables.handler_history)
            key = cursor.key() if seek_back(cursor, standing + keys.pack_id(keys.MAX_ID)) else b""
            if not key.startswith(standing) or layout.time_in(key) <= now_ms:
                break
            add(writer, now_ms, key[HEADER_BYTES:], 0, b"")


def _oldest_first(writer: Writer, standing: bytes) -> Iterator[bytes]:
    return keys_with_prefix(writer.cursor(writer.tables.handler_history), standing)


def _remove(writer: Writer, index_key: bytes) -> None:
    writer.delete_many(writer.tables.handler_history, [FIGURES + index_key[HEADER_BYTES:], index_key])
