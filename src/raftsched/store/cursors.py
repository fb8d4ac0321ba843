"""Helpers for LMDB cursors: seeks and range reads that LMDB does not provide."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice

import lmdb

from raftsched.store import keys
from raftsched.store.files import large_values


def seek_back(cursor: lmdb.Cursor[bytes], key: bytes) -> bool:
    """Moves to the last row whose key is at most `key`. Returns False if there is none."""
    if not cursor.set_range(key):
        return cursor.last()
    return cursor.key() == key or cursor.prev()


def seek_before(cursor: lmdb.Cursor[bytes], key: bytes) -> bool:
    """Moves to the last row whose key is less than `key`. Returns False if there is none."""
    return cursor.prev() if cursor.set_range(key) else cursor.last()


def rows_beyond(cursor: lmdb.Cursor[bytes], key: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
    """Returns the rows after `key`, or with `backwards` those before it, nearest first. `key` itself is excluded."""
    if backwards:
        return cursor.iterprev() if seek_before(cursor, key) else iter(())
    return cursor.iternext() if cursor.set_range(key + b"\0") else iter(())


def keys_with_prefix(cursor: lmdb.Cursor[bytes], prefix: bytes, start: bytes = b"") -> Iterator[bytes]:
    """Yields the keys with this prefix, from the key `start` on, with the cursor at each. It reads no value."""
    if cursor.set_range(start or prefix) and cursor.key().startswith(prefix):
        for key in cursor.iternext(values=False):
            if not key.startswith(prefix):
                return
            yield key


def first_keys(cursor: lmdb.Cursor[bytes], prefix: bytes, limit: int | None = None) -> list[bytes]:
    """Returns up to `limit` keys with this prefix."""
    return [*islice(keys_with_prefix(cursor, prefix), limit)]


def heads_with_prefix(cursor: lmdb.Cursor[bytes], prefix: bytes, head_bytes: int) -> Iterator[tuple[bytes, bytes]]:
    """Like `keys_with_prefix`, with the first `head_bytes` of each value."""
    return ((key, large_values.of(cursor).part(0, head_bytes)) for key in keys_with_prefix(cursor, prefix))


def end_keys(cursor: lmdb.Cursor[bytes], prefix: bytes) -> list[bytes]:
    """Returns the first and the last key with this prefix, or an empty list if there is none."""
    if not cursor.set_range(prefix) or not (first := cursor.key()).startswith(prefix):
        return []
    seek_back(cursor, prefix.ljust(keys.MAX_KEY_BYTES, b"\xff"))
    return [first, cursor.key()]


def find_among(cursor: lmdb.Cursor[bytes], prefix: bytes, wanted: Sequence[bytes]) -> dict[bytes, bytes]:
    """Returns the values at `prefix + key` for those `wanted` keys that exist.

    It is meant for sparse tables, where a single seek usually shows that none of the keys exists.
    """
    if not wanted or not cursor.set_range(prefix + min(wanted)) or cursor.key() > prefix + max(wanted):
        return {}
    return {key: cursor.value() for key in wanted if cursor.set_key(prefix + key)}


def ids_with_rows(cursor: lmdb.Cursor[bytes], prefix: bytes, ids: Sequence[int]) -> Iterator[int]:
    """Yields, in ascending order, those of the ids for which some key starts with `prefix` and the id.

    Each seek skips all ids before the row that it finds, so a sparse table takes few seeks.
    """
    ordered, at = sorted(ids), 0
    while at < len(ordered) and cursor.set_range(prefix + keys.pack_id(ordered[at])):
        if not cursor.key().startswith(prefix):
            return
        found = keys.unpack_id(cursor.key()[len(prefix) : len(prefix) + keys.ID_BYTES])
        at = bisect_right(ordered, found)
        if ordered[at - 1] == found:
            yield found
