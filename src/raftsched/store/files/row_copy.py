"""Copies a store row by row, as a fallback for Store.copy_to.

It is slower than LMDB's compacting copy, but also works for a file with leaked pages: pages that are neither in use nor
listed as free.
"""

from collections.abc import Iterable, Iterator, Mapping

import lmdb

# The size of one transaction of the copy. It bounds the memory, and how long other threads wait for the GIL.
BATCH_ROWS = 2_000
BATCH_BYTES = 4 << 20

Row = tuple[bytes, bytes]


def copy_rows(tables: Mapping[str, Iterable[Row]], target: lmdb.Environment) -> None:
    """Writes the rows of each named table, in key order, into an empty environment, and syncs it. Raises lmdb.Error."""
    for name, table_rows in tables.items():
        table = target.open_db(name.encode())
        for batch in _batches(table_rows):
            with target.begin(write=True) as txn:
                _, added = txn.cursor(table).putmulti(batch, append=True)
            if added != len(batch):
                raise lmdb.CorruptedError(f"the keys of the table {name} are out of order")
    target.sync(True)


def _batches(table_rows: Iterable[Row]) -> Iterator[list[Row]]:
    batch: list[Row] = []
    size = 0
    for key, value in table_rows:
        batch.append((key, value))
        size += len(value)
        if len(batch) >= BATCH_ROWS or size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch
