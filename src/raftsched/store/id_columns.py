"""Packs and unpacks *columns*: concatenated 8-byte big-endian ids.

Rows and commands carry lists of ids in this form.
"""

import struct
from array import array
from collections.abc import Mapping, Sequence
from functools import lru_cache
from operator import itemgetter
from typing import TypeVar

from raftsched.store.keys import ID_BYTES

T = TypeVar("T")

# Columns are split in batches of this many pieces, with a cached `struct` format. A format for the whole column would
# differ for each length, and compiling it takes as long as the split itself.
_SPLIT_AT_ONCE = 64


def pack_ids(ids: Sequence[int]) -> bytes:
    """Packs ids into a column."""
    return struct.pack(f">{len(ids)}Q", *ids)


def unpack_ids(column: bytes) -> tuple[int, ...]:
    """Returns the ids in a column, whose length must be a multiple of 8."""
    return struct.unpack(f">{len(column) // ID_BYTES}Q", column)


def split_ids(column: bytes) -> list[bytes]:
    """Splits a column into 8-byte keys."""
    return split(column, ID_BYTES)


def split(column: bytes | bytearray, width: int) -> list[bytes]:
    """Splits a column into pieces of `width` bytes. This is much faster than slicing it piece by piece."""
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
    """Interleaves two columns of 8-byte values into one column of 16-byte pairs."""
    pairs = array("Q", first + second)
    pairs[0::2], pairs[1::2] = array("Q", first), array("Q", second)
    return pairs.tobytes()


def pack_id_range(first: int, count: int) -> list[bytes]:
    """Returns the keys of `count` consecutive ids, starting at `first`."""
    return split_ids(struct.pack(f">{count}Q", *range(first, first + count)))


def picked(values: Sequence[T] | Mapping[int, T], places: Sequence[int]) -> Sequence[T]:
    """Returns the values at these positions, of which there must be at least one."""
    return itemgetter(*places)(values) if len(places) > 1 else (values[places[0]],)


def places_by(labels: Sequence[T]) -> Mapping[T, Sequence[int]]:
    """Returns, for each distinct value in `labels`, the positions at which it occurs.

    It is fastest when all are equal.
    """
    if labels[0] == labels[-1] and labels.count(labels[0]) == len(labels):
        return {labels[0]: range(len(labels))}
    places: dict[T, list[int]] = {label: [] for label in dict.fromkeys(labels)}
    for at, label in enumerate(labels):
        places[label].append(at)
    return places
