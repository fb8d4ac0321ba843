"""Stores results and errors apart from their execution blocks, which keep only a `Reference`.

    execution_values: sequence u64 -> a *piece* of a value

The pieces of a value have consecutive keys. Rows are only appended and deleted, so scattered executions dirty no more
pages than adjacent ones, and a value is never copied.

Invariant: each value has one owner, with which it is deleted. A result belongs to its execution, and the errors of an
execution block belong to that block. An outdated record may have a dangling reference, which nobody may follow.
"""

import struct
from collections.abc import Iterable, Sequence
from itertools import pairwise

from raftsched.model.errors import StoreCorrupt
from raftsched.store import arrays, keys
from raftsched.store.checksums.layout import CHECKSUM_BYTES, value_bytes
from raftsched.store.environment import Reads
from raftsched.store.writer import Writer

# The key of the first piece, and the size of the whole value.
_REFERENCE = struct.Struct(">QI")
REFERENCE_BYTES = _REFERENCE.size
# This bit of the size says that the pieces leave room for their checksums. References that earlier
# releases wrote may lack it.
_LEAVES_ROOM = 1 << 31
# LMDB rounds a row of more than half a page up to whole pages, so 2,100 bytes would take 4,096. A value's first piece
# therefore fills whole pages, and the rest is cut into pieces of which five fill a leaf.
_PAGE_BYTES, _PAGE_HEADER_BYTES, _PIECE_BYTES = 4_096, 16, 798
# A larger value stays in one piece, since it loses little by the rounding.
_MOST_CUT_BYTES = 16 << 10


class Reference(bytes):
    """Locates a value."""

    __slots__ = ()

    @property
    def value_bytes(self) -> int:
        size: int = _REFERENCE.unpack(self)[1]
        return size % _LEAVES_ROOM

    def piece_keys(self) -> list[bytes]:
        first, size = _REFERENCE.unpack(self)
        return list(map(keys.pack_id, range(first, first + len(_piece_starts(size)))))


def _piece_starts(flagged_size: int) -> Sequence[int]:
    leaves_room, size = divmod(flagged_size, _LEAVES_ROOM)
    if size > _MOST_CUT_BYTES:
        return (0,)
    pages = (size + _PAGE_HEADER_BYTES) // _PAGE_BYTES
    first, later = pages * _PAGE_BYTES - _PAGE_HEADER_BYTES if pages else _PIECE_BYTES, _PIECE_BYTES
    if leaves_room:
        first, later = value_bytes(first), later - CHECKSUM_BYTES
    return (0, *range(first, size, later))


def store_large(writer: Writer, values: Sequence[bytes], most_bytes: int) -> Sequence[bytes]:
    """Stores the values of more than `most_bytes`, and returns all values with references in place of those."""
    if max(map(len, values), default=0) <= most_bytes:
        return values
    table = writer.tables.execution_values
    cursor = writer.cursor(table)
    first = keys.unpack_id(cursor.key()) + 1 if cursor.last() else 1
    replaced = list(values)
    pieces: list[bytes] = []
    for at, value in enumerate(values):
        if (size := len(value)) > most_bytes:
            replaced[at] = Reference(_REFERENCE.pack(first + len(pieces), _LEAVES_ROOM + size))
            if size <= _PIECE_BYTES - CHECKSUM_BYTES:
                pieces.append(value)
            else:
                pieces += [value[start:stop] for start, stop in pairwise((*_piece_starts(_LEAVES_ROOM + size), size))]
    writer.put_many(table, arrays.as_keys(arrays.id_range(first, len(pieces))), pieces, append=True)
    return replaced


def read(reads: Reads, reference: Reference) -> bytes:
    value = b"".join([piece for _, piece in reads.get_many(reads.tables.execution_values, reference.piece_keys())])
    if len(value) != reference.value_bytes:
        raise StoreCorrupt(f"a stored result or error has {len(value)} bytes instead of {reference.value_bytes}")
    return value


def delete(writer: Writer, references: Iterable[Reference]) -> None:
    if piece_keys := [key for reference in references for key in reference.piece_keys()]:
        with writer.prefetching(writer.tables.execution_values, arrays.unpack(b"".join(piece_keys))):
            writer.delete_many(writer.tables.execution_values, piece_keys)
