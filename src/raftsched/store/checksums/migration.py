"""Adds checksums to the rows from before level 6, in slices that are the same on every replica.

A slice and the new position (coverage.py) are in one transaction, so a crash cannot part them. The rows enter the
digest. A replica whose row was already corrupt therefore diverges from the others, and stops.
"""

from collections.abc import Sequence

from raftsched.store.batches import Row
from raftsched.store.checksums import coverage
from raftsched.store.checksums.coverage import END, Position
from raftsched.store.checksums.layout import CHECKSUM_BYTES
from raftsched.store.environment import TABLE_NAMES, Table
from raftsched.store.meta.meta_keys import META_STATE
from raftsched.store.writer import Writer

# So many bytes cost as much as a row.
_BYTES_PER_ROW = 1_024
# Each replica writes META_STATE at its own commits, so that row must not influence a slice.
_SKIPPED_IN_META = coverage.EXEMPT | {META_STATE}
# What LMDB adds to a page and to a row, and what it stores in place of a large value.
_PAGE_HEADER_BYTES, _NODE_BYTES, _PAGE_NUMBER_BYTES = 16, 10, 8


def advance(writer: Writer, limit: int) -> None:
    """Adds checksums to about `limit` rows, or to fewer large ones."""
    if (position := writer.checksum_position()) == END:
        return
    # Replicas have the same rows only once their buffered changes are written.
    writer.view().catch_up()
    taken, position = _next_slice(writer, position, limit)
    for table, rows in taken.items():
        writer.delete_many(table, [key for key, _ in rows])
    writer.set_checksum_position(position)
    for table, rows in taken.items():
        _reserve_pages(writer, table, rows)
        writer.put_each(table, *zip(*rows, strict=True))
        writer.migrated_bytes += sum(len(value) for _, value in rows)


def _reserve_pages(writer: Writer, table: Table, rows: Sequence[Row]) -> None:
    """Creates the LMDB pages for these deleted rows, which the caller must put next.

    Left to itself, LMDB would split each full page in the middle, and so double the table's size. Instead, the first
    key of each future page gets a placeholder of half a page, to which LMDB gives a page of its own.
    """
    page_bytes = writer.view().txn.stat(table)["psize"] - _PAGE_HEADER_BYTES
    free_bytes = page_bytes // 2
    with writer.uncounted():
        for key, value in rows:
            overhead = _NODE_BYTES + len(key) + CHECKSUM_BYTES
            most_inline = page_bytes // 2 - overhead
            size = overhead + (len(value) if len(value) <= most_inline else _PAGE_NUMBER_BYTES)
            size += size % 2
            if size > free_bytes:
                writer.put_noted(table, key, bytes(most_inline))
                free_bytes = page_bytes
            free_bytes -= size


def _next_slice(writer: Writer, start: Position, limit: int) -> tuple[dict[Table, list[Row]], Position]:
    """Returns the rows from `start` on, and the position after them."""
    taken: dict[Table, list[Row]] = {}
    for number in range(start.table, len(TABLE_NAMES)):
        table = writer.tables.in_order[number]
        cursor = writer.cursor(table)
        for key, value in cursor.iternext() if cursor.set_range(start.key if number == start.table else b"") else ():
            if table is writer.tables.meta and key in _SKIPPED_IN_META:
                continue
            if limit <= 0:
                return taken, Position(number, key)
            taken.setdefault(table, []).append((key, value))
            limit -= 1 + len(value) // _BYTES_PER_ROW
    return taken, END
