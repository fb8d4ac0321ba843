"""Reads a whole table in batches of a bounded size."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from operator import itemgetter, lt

import lmdb

# A batch ends with the row that reaches either limit.
BATCH_ROWS = 1_024
BATCH_BYTES = 256 << 10

Row = tuple[bytes, bytes]
# Yields all rows of the table with this name, in key order: verified, and with their checksums. A batch may be empty.
Batches = Callable[[str], Iterable[list[Row]]]


def take_batch(rows: Iterator[Row]) -> list[Row]:
    """Returns the next batch, which is empty only at the end of `rows`."""
    batch, size = [], 0
    for row in islice(rows, BATCH_ROWS):
        batch.append(row)
        size += len(row[1])
        if size >= BATCH_BYTES:
            break
    return batch


def ascends(previous_key: bytes, rows: list[Row]) -> bool:
    keys = [previous_key, *map(itemgetter(0), rows)]
    return all(map(lt, keys, keys[1:]))


def rows_after(cursor: lmdb.Cursor[bytes], key: bytes) -> Iterator[Row]:
    """Returns the rows that follow `key`, which need not exist. b"" precedes all keys."""
    has_rows = cursor.set_range(key) and (cursor.key() != key or cursor.next())
    return iter(cursor) if has_rows else iter(())
