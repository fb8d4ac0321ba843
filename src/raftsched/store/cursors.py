"""Moves of a cursor that LMDB lacks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import lmdb

from raftsched.store import keys


def seek_back(cursor: lmdb.Cursor[bytes], key: bytes) -> bool:
    """Moves to the last row up to this key, and tells whether there is such a row."""
    if not cursor.set_range(key):
        return cursor.last()
    return cursor.key() == key or cursor.prev()


def rows_beyond(cursor: lmdb.Cursor[bytes], key: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
    """The rows after a key, or those before it, the nearest first."""
    if backwards:
        found = cursor.prev() if cursor.set_range(key) else cursor.last()
        return cursor.iterprev() if found else iter(())
    return cursor.iternext() if cursor.set_range(key + b"\0") else iter(())


def end_keys(cursor: lmdb.Cursor[bytes], prefix: bytes) -> list[bytes]:
    """The first and the last key with this prefix, or no keys."""
    if not cursor.set_range(prefix) or not (first := cursor.key()).startswith(prefix):
        return []
    seek_back(cursor, prefix.ljust(keys.MAX_KEY_BYTES, b"\xff"))
    return [first, cursor.key()]


def find_among(cursor: lmdb.Cursor[bytes], prefix: bytes, wanted: Sequence[bytes]) -> dict[bytes, bytes]:
    """The rows of these keys behind a prefix, in a table that has rows for few. One seek rules out most batches."""
    if not wanted or not cursor.set_range(prefix + min(wanted)) or cursor.key() > prefix + max(wanted):
        return {}
    return {key: cursor.value() for key in wanted if cursor.set_key(prefix + key)}
