"""Keys whose rows stand beside an index by time in the same table, and go when that time has come.

A table holds (32 bytes) -> what the key is for, and (time u64, the same 32 bytes) -> empty.
"""

from collections.abc import Iterable

import lmdb

from raftsched.state.context import ApplyContext
from raftsched.store import keys


def remove_before(context: ApplyContext, table: lmdb._Database, end: bytes, limit: int) -> int:
    """Removes at most `limit` keys whose row in the index sorts before `end`, oldest first; how many."""
    found = find_before(context, table, end, limit)
    remove(context, table, found)
    return len(found)


def remove(context: ApplyContext, table: lmdb._Database, found: Iterable[bytes]) -> None:
    """Removes the keys of these rows of the index, and the rows."""
    for key in found:
        context.writer.delete(table, key)
        context.writer.delete(table, key[keys.ID_BYTES :])


def find_before(context: ApplyContext, table: lmdb._Database, end: bytes, limit: int) -> list[bytes]:
    """Up to `limit` rows of the index that sort before `end`, oldest first."""
    found: list[bytes] = []
    cursor = context.writer.cursor(table)
    if cursor.first():
        for key in cursor.iternext(values=False):
            if len(found) == limit or key >= end:
                break
            # A key's own row may sort among the times: its first bytes are those of a hash.
            if len(key) == keys.TIMED_KEY_BYTES:
                found.append(key)
    return found


def oldest_ms(context: ApplyContext, table: lmdb._Database) -> int | None:
    """The earliest time in the index; None when it is empty."""
    cursor = context.writer.cursor(table)
    if cursor.first():
        for key in cursor.iternext(values=False):
            if len(key) == keys.TIMED_KEY_BYTES:
                return keys.unpack_id(key[: keys.ID_BYTES])
            if not key.startswith(b"\0\0"):
                # Times begin so: none follows.
                break
    return None
