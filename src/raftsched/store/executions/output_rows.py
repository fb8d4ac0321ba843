"""The layouts of an attempt's output, and reads of its parts.

    outputs: (execution u64, token u64) -> utf-8, which is a *plain* row of up to 8 KiB; or:
        0xFF, is_checkpoint u8, head_bytes u32, omitted_bytes u64, then the head and the tail in utf-8

`token` is the fencing token of the attempt's lease. No UTF-8 text begins with 0xFF. The whole output was the head, then
`omitted_bytes` that are not stored, then the tail. A row may have 1 MiB, so nothing here reads a whole one.
"""

import struct
from collections.abc import Iterator
from typing import NamedTuple

from raftsched.model import utf8
from raftsched.model.limits import OUTPUT_MAX_BYTES
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import Reads
from raftsched.store.files import large_values

_HEADER = struct.Struct(">c?IQ")
_HAS_HEADER = b"\xff"
# A longer row can be trimmed to its tail.
_TRIMMED_BYTES = _HEADER.size + OUTPUT_MAX_BYTES
TRUNCATION_NOTICE = "[earlier output truncated]\n"


class Layout(NamedTuple):
    """Where the bytes of a row lie within the whole output. Without a gap, all of them are the tail.

    The offsets of a plain row are those of its text, since its worker has not said how much it has dropped.
    """

    head_bytes: int
    omitted_bytes: int
    tail_bytes: int
    is_checkpoint: bool = False
    is_plain: bool = False

    @property
    def size(self) -> int:
        return self.head_bytes + self.omitted_bytes + self.tail_bytes


def pack(head: bytes, omitted_bytes: int, tail: bytes, *, is_checkpoint: bool = False) -> bytes:
    return _HEADER.pack(_HAS_HEADER, is_checkpoint, len(head) if omitted_bytes else 0, omitted_bytes) + head + tail


def layout_of(reader: Reads, key: bytes) -> Layout | None:
    cursor = large_values.of(reader.cursor(reader.tables.outputs))
    if (start := cursor.get_part(key, 0, _HEADER.size)) is None:
        return None
    if not start.startswith(_HAS_HEADER):
        return Layout(0, 0, cursor.size(), is_plain=True)
    _, is_checkpoint, head_bytes, omitted_bytes = _HEADER.unpack(start)
    return Layout(head_bytes, omitted_bytes, cursor.size() - _HEADER.size - head_bytes, is_checkpoint)


def read(reader: Reads, key: bytes, layout: Layout, offset: int, max_bytes: int) -> tuple[int, bytes]:
    """Returns the first stored characters from `offset` on, up to the gap, and the offset at which they begin."""
    if offset < layout.head_bytes:
        start, stop = offset, min(offset + max_bytes, layout.head_bytes)
    else:
        offset = max(offset, layout.head_bytes + layout.omitted_bytes)
        start = offset - layout.omitted_bytes
        stop = start + max_bytes
    header_bytes = 0 if layout.is_plain else _HEADER.size
    data = reader.get_part(reader.tables.outputs, key, header_bytes + start, header_bytes + stop) or b""
    whole = utf8.last(data, max_bytes)
    return offset + len(data) - len(whole), utf8.first(whole, max_bytes)


def read_tail(reader: Reads, key: bytes, layout: Layout) -> tuple[int, bytes]:
    """Like `read`, for the last OUTPUT_MAX_BYTES after the gap."""
    return read(reader, key, layout, layout.size - min(layout.tail_bytes, OUTPUT_MAX_BYTES), OUTPUT_MAX_BYTES)


def summary(reader: Reads, key: bytes) -> str:
    """Returns the output if it fits OUTPUT_MAX_BYTES, or else a truncation notice and its last whole lines."""
    if (layout := layout_of(reader, key)) is None:
        return ""
    offset, tail = read_tail(reader, key, layout)
    if not offset:
        return tail.decode()
    end = utf8.last(tail, OUTPUT_MAX_BYTES - len(TRUNCATION_NOTICE)).decode()
    # The partial first line is dropped, unless that would lose more than an eighth of the text.
    return TRUNCATION_NOTICE + end[end.find("\n", 0, len(end) // 8) + 1 :]


def sizes(reader: Reads, execution_key: bytes) -> Iterator[tuple[bytes, int]]:
    """Yields the key and the length of each of the execution's rows, oldest first."""
    cursor = reader.cursor(reader.tables.outputs)
    return ((key, large_values.of(cursor).size()) for key in keys_with_prefix(cursor, execution_key))


def excess_bytes(row_bytes: int) -> int:
    """Returns how much of a row of this length lies before its last OUTPUT_MAX_BYTES; 0 for every plain row."""
    return max(0, row_bytes - _TRIMMED_BYTES)


def trimmable_bytes(reader: Reads, execution_key: bytes) -> int:
    """Returns how much is freed if all of the execution's attempts keep only their tails."""
    return sum(excess_bytes(row_bytes) for _, row_bytes in sizes(reader, execution_key))
