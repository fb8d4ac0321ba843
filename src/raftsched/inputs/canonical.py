"""A canonical protobuf encoding, which gives the same bytes for a message in every release.

Two things are compared by their bytes: the hash of a request, by which a retry is recognized (its *fingerprint*), and
rows that are stored once for all jobs with equal settings. But even protobuf's deterministic output differs between
implementations and versions. This encoding is valid wire format with every choice fixed. Stored fingerprints
depend on the choices, so they must never change:

* Fields are in ascending order of number. Unset and unknown fields are omitted.
* Repeated numbers are packed, and varints are as short as possible.
* A map entry always has both its key and its value. Entries are sorted by the key's UTF-8 bytes, except that a key
  comes after any longer key of which it is a prefix: "ab" precedes "a".
"""

import struct
from collections.abc import Iterable
from typing import Any

from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.message import Message

from raftsched.common.descriptors import is_list
from raftsched.model.wire_format import EIGHT_BYTES, VARINT, varint, with_length

_VARINT_TYPES = {
    Field.TYPE_BOOL,
    Field.TYPE_ENUM,
    Field.TYPE_INT32,
    Field.TYPE_INT64,
    Field.TYPE_UINT32,
    Field.TYPE_UINT64,
}
_EIGHT_BYTE_TYPES = {Field.TYPE_DOUBLE: struct.Struct("<d"), Field.TYPE_FIXED64: struct.Struct("<Q")}
# Appended to map keys for sorting. It is greater than any byte that occurs in UTF-8.
_END_OF_KEY = b"\xff"


def canonical_bytes(message: Message) -> bytes:
    """Returns the canonical encoding of a message. Raises TypeError for a field type that the API does not use."""
    return _encoded(message.ListFields())


def canonical_between(message: Message, after: int, before: int) -> bytes:
    """Returns the canonical encoding of only the fields whose numbers are strictly between `after` and `before`."""
    return _encoded(item for item in message.ListFields() if after < item[0].number < before)


def canonical_text(number: int, text: str) -> bytes:
    """Returns the canonical encoding of one string field without explicit presence, so "" encodes to nothing."""
    return with_length(number, text.encode()) if text else b""


def _encoded(fields: Iterable[tuple[Field, Any]]) -> bytes:
    parts: list[bytes] = []
    for field, value in sorted(fields, key=lambda item: item[0].number):
        number, kind = field.number, field.type
        if not is_list(field):
            parts.append(_field(number, kind, value))
        elif kind in _VARINT_TYPES or kind in _EIGHT_BYTE_TYPES:
            parts.append(with_length(number, b"".join(_number(kind, item) for item in value)))
        elif field.message_type is not None and field.message_type.GetOptions().map_entry:
            for key in sorted(value, key=lambda key: key.encode() + _END_OF_KEY):
                parts.append(with_length(number, with_length(1, key.encode()) + with_length(2, value[key].encode())))
        else:
            parts += (_field(number, kind, item) for item in value)
    return b"".join(parts)


def _field(number: int, kind: int, value: Any) -> bytes:
    if kind == Field.TYPE_STRING:
        return with_length(number, value.encode())
    if kind == Field.TYPE_BYTES:
        return with_length(number, value)
    if kind == Field.TYPE_MESSAGE:
        return with_length(number, canonical_bytes(value))
    return varint(number << 3 | (VARINT if kind in _VARINT_TYPES else EIGHT_BYTES)) + _number(kind, value)


def _number(kind: int, value: Any) -> bytes:
    if kind in _VARINT_TYPES:
        # A negative number is encoded as its 64-bit two's complement.
        return varint(value % (1 << 64))
    if kind in _EIGHT_BYTE_TYPES:
        return _EIGHT_BYTE_TYPES[kind].pack(value)
    raise TypeError(f"fields of type {kind} have no canonical encoding")
