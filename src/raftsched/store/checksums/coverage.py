"""Records which rows have checksums: all before a *position*, in the order of tables and then of keys.

    meta: META_CHECKSUMS -> table's number u8, key, checksum u32

A settled state has the position END, and an empty store has no such row. The states of earlier releases may lack the
row too, or have any position. They are verified, restored and installed before their conversion, so every position
must stay readable.

The rows in `EXEMPT` never have the form of layout.py, because earlier releases must be able to read why they cannot
open the store. This row's checksum covers them instead.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple

import lmdb
from xxhash import xxh32_digest

from raftsched.store.checksums.layout import ABOVE_ALL_KEYS, CHECKSUM_BYTES, RowCodec
from raftsched.store.formats import level_of_format
from raftsched.store.meta.meta_keys import META_CHECKSUMS, META_FORMAT, META_LEVEL_RELEASE

# The first level whose rows have checksums.
FIRST_LEVEL = 6
EXEMPT = frozenset((META_CHECKSUMS, META_FORMAT, META_LEVEL_RELEASE))

# Returns a row of the table `meta`.
GetMeta = Callable[[bytes], bytes | None]


class Position(NamedTuple):
    table: int
    key: bytes = b""


# The end also lies beyond the tables that later releases may add.
START, END = Position(0), Position(255)


def pack(position: Position, get: GetMeta) -> bytes:
    packed = bytes((position.table,)) + position.key
    return packed + xxh32_digest(packed + (get(META_FORMAT) or b"") + (get(META_LEVEL_RELEASE) or b""))


def read(get: GetMeta) -> Position:
    """Raises lmdb.CorruptedError."""
    if (row := get(META_CHECKSUMS)) is None:
        if level_of_format(int.from_bytes(get(META_FORMAT) or b"")) >= FIRST_LEVEL:
            raise lmdb.CorruptedError("the row that says which rows have checksums is missing")
        return START
    position = Position(int.from_bytes(row[:1]), row[1:-CHECKSUM_BYTES])
    if row != pack(position, get):
        raise lmdb.CorruptedError("the rows that describe the store's format fail their checksum")
    return position


@lru_cache(maxsize=8)
def codecs_at(position: Position, table_names: tuple[str, ...]) -> tuple[RowCodec, ...]:
    ends = dict(enumerate([*[ABOVE_ALL_KEYS] * position.table, position.key]))
    return tuple(
        RowCodec(name, ends.get(number, b""), EXEMPT if name == "meta" else frozenset())
        for number, name in enumerate(table_names)
    )
