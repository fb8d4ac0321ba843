"""Adds checksums to the few rows that a new cluster's first log entry has written without them."""

from raftsched.store.checksums import coverage
from raftsched.store.meta.meta_keys import META_STATE
from raftsched.store.writer import Writer

# Each replica writes META_STATE at its own commits, so that row must not enter the digest.
_SKIPPED_IN_META = coverage.EXEMPT | {META_STATE}


def add_checksums(writer: Writer) -> None:
    """Rewrites every row, none of which may have a checksum yet. The order of the writes is part of the digest."""
    # Replicas have the same rows only once their buffered changes are written.
    writer.view().catch_up()
    tables = writer.tables
    taken = {
        table: rows
        for table in tables.in_order
        if (rows := [row for row in writer.cursor(table) if table is not tables.meta or row[0] not in _SKIPPED_IN_META])
    }
    for table, rows in taken.items():
        writer.delete_many(table, [key for key, _ in rows])
    writer.set_checksum_position(coverage.END)
    for table, rows in taken.items():
        writer.put_each(table, *zip(*rows, strict=True))
