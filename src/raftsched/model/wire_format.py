"""The pieces of protobuf's wire format, for code that builds messages by concatenation."""

from collections.abc import Sequence
from functools import lru_cache
from itertools import chain, repeat

# Wire types.
VARINT, EIGHT_BYTES, WITH_LENGTH = 0, 1, 2


def with_length(number: int, content: bytes) -> bytes:
    """Encodes the field with this number, whose content is a string, a message or packed numbers."""
    return _header(number, len(content)) + content


def repeated(number: int, contents: Sequence[bytes]) -> bytes:
    """Like `with_length`, for all items of a repeated field."""
    headers = map(_header, repeat(number), map(len, contents))
    return b"".join(chain.from_iterable(zip(headers, contents, strict=True)))


@lru_cache(maxsize=1_024)
def _header(number: int, length: int) -> bytes:
    return varint(number << 3 | WITH_LENGTH) + varint(length)


# Most values are the same few tags and lengths.
@lru_cache(maxsize=1_024)
def varint(value: int) -> bytes:
    if value <= 0x7F:
        return value.to_bytes()
    groups = []
    while value > 0x7F:
        groups.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes((*groups, value))
