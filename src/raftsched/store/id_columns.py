"""Columns of ids: keys of 8 bytes, joined. Rows and commands carry many ids in this form."""

import struct
from array import array
from collections.abc import Sequence
from functools import lru_cache

from raftsched.store.keys import ID_BYTES

# A format for a whole column would take as long to compile as to use.
_SPLIT_AT_ONCE = 64


def pack_ids(ids: Sequence[int]) -> bytes:
    """A column of ids."""
    return struct.pack(f">{len(ids)}Q", *ids)


def unpack_ids(column: bytes) -> tuple[int, ...]:
    """The ids of a column whose length is a multiple of 8."""
    return struct.unpack(f">{len(column) // ID_BYTES}Q", column)


def split_ids(column: bytes) -> list[bytes]:
    """The keys of a column."""
    return split(column, ID_BYTES)


def split(column: bytes | bytearray, width: int) -> list[bytes]:
    """The pieces of a column of `width` bytes each; far cheaper than slicing it piece by piece."""
    count = len(column) // width
    if count <= _SPLIT_AT_ONCE:
        return list(_pieces(width, count).unpack(column))
    rest_at = len(column) - count % _SPLIT_AT_ONCE * width
    found: list[bytes] = []
    for pieces in _pieces(width, _SPLIT_AT_ONCE).iter_unpack(column[:rest_at]):
        found += pieces
    return found + split(column[rest_at:], width)


@lru_cache(maxsize=1_024)
def _pieces(width: int, count: int) -> struct.Struct:
    return struct.Struct(f"{width}s" * count)


def interleave(first: bytes, second: bytes) -> bytes:
    """Joins two columns of 8 bytes into one of 16."""
    pairs = array("Q", first + second)
    pairs[0::2], pairs[1::2] = array("Q", first), array("Q", second)
    return pairs.tobytes()


def pack_id_range(first: int, count: int) -> list[bytes]:
    """The keys of `count` consecutive ids."""
    return split_ids(struct.pack(f">{count}Q", *range(first, first + count)))
