"""The pieces of protobuf's wire format, for code that builds messages by concatenation."""

from functools import lru_cache

# Wire types.
VARINT, EIGHT_BYTES, WITH_LENGTH = 0, 1, 2


def with_length(number: int, content: bytes) -> bytes:
    """Encodes the field with this number, whose content is a string, a message or packed numbers."""
    return _header(number, len(content)) + content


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
