"""Expires hashed keys by time, for the tables of idempotency keys and dedup keys.

Such a table mixes two kinds of rows. A data row maps a 32-byte hash to its value. An index row has the key (time u64,
the same hash) and usually an empty value.
"""

from collections.abc import Iterable

import lmdb

from raftsched.state.context import ApplyContext
from raftsched.store import keys


def remove(context: ApplyContext, table: lmdb._Database, found: Iterable[bytes]) -> None:
    """Deletes these index rows and their data rows."""
    for key in found:
        context.writer.delete(table, key)
        context.writer.delete(table, key[keys.ID_BYTES :])


def find_before(context: ApplyContext, table: lmdb._Database, end: bytes, limit: int) -> list[bytes]:
    """Returns the keys of up to `limit` index rows that sort before `end`, oldest first."""
    found: list[bytes] = []
    cursor = context.writer.cursor(table)
    if cursor.first():
        for key in cursor.iternext(values=False):
            if len(found) == limit or key >= end:
                break
            # The table also has data rows, whose keys are hashes and may sort among the index rows. Only the length of
            # the key distinguishes an index row.
            if len(key) == keys.TIMED_KEY_BYTES:
                found.append(key)
    return found


def oldest_ms(context: ApplyContext, table: lmdb._Database) -> int | None:
    """Returns the earliest time in the index, or None if the index is empty."""
    cursor = context.writer.cursor(table)
    if cursor.first():
        for key in cursor.iternext(values=False):
            if len(key) == keys.TIMED_KEY_BYTES:
                return keys.unpack_id(key[: keys.ID_BYTES])
            if not key.startswith(b"\0\0"):
                # An index key starts with an 8-byte time below 2**48, and so with two zero bytes. This key does not, so
                # no index row can follow it.
                break
    return None
