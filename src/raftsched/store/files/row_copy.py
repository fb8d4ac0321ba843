"""Copies a store row by row. It is slower than LMDB's compacting copy, but does not rely on the list of free pages."""

from collections.abc import Iterable, Iterator, Mapping

import lmdb

# Bounds on one transaction of the copy: its memory, and how long it keeps the interpreter from other threads.
BATCH_ROWS = 2_000
BATCH_BYTES = 4 << 20

Row = tuple[bytes, bytes]


def copy_rows(tables: Mapping[str, Iterable[Row]], target: lmdb.Environment) -> None:
    """Writes the ascending rows of each named table into an empty environment, and syncs it. Raises lmdb.Error."""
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
