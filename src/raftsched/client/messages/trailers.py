"""Appends data to a JSON document in a form that every JSON parser skips: a *trailer* of whitespace.

A task's JSON is read by other languages and by older workers, which refuse any additional key, and any time that is not
RFC 3339. So what only Python needs travels in the trailer; see `tasks/traits.py`.

A trailer is a number in base 4, whose digits are JSON's four whitespace characters. Its first byte says whether the
other bytes are compressed. Any other whitespace, such as a file's last newline, is no trailer.

Compressed data may be followed by a second zlib stream, the *annex*. A reader that does not ask for it skips it.
"""

import functools
import zlib

_DIGITS = b" \t\n\r"
_TO_DIGITS = bytes.maketrans(_DIGITS, b"0123")
_BYTES = [bytes(_DIGITS[byte >> shift & 3] for shift in (6, 4, 2, 0)) for byte in range(256)]
_PLAIN, _COMPRESSED = b"\x71", b"\x72"
_STARTS = _BYTES[_PLAIN[0]], _BYTES[_COMPRESSED[0]]
_MAX_PLAIN_BYTES = 64
_MAX_DATA_BYTES = 32 << 20


def trailer_of(data: bytes, annex: bytes = b"") -> bytes:
    """Returns the whitespace that stands for the data."""
    if annex:
        return _whitespace(_COMPRESSED + zlib.compress(data) + zlib.compress(annex))
    return _cached(data) if len(data) < 1_000 else _cached.__wrapped__(data)


@functools.lru_cache(maxsize=256)
def _cached(data: bytes) -> bytes:
    return _whitespace(_PLAIN + data if len(data) <= _MAX_PLAIN_BYTES else _COMPRESSED + zlib.compress(data))


def _whitespace(packed: bytes) -> bytes:
    return b"".join(map(_BYTES.__getitem__, packed))


def without_trailer(document: bytes) -> bytes:
    if not document[-1:].isspace():
        return document
    bare = document.rstrip(_DIGITS)
    return bare if document.startswith(_STARTS, len(bare)) else document


def trailer_data(document: bytes) -> bytes:
    """Returns the data in the document's trailer, which is empty if there is none. Raises ValueError."""
    packed = _packed(document)
    return _inflated(packed[1:])[0] if packed[:1] == _COMPRESSED else packed[1:]


def trailer_annex(document: bytes) -> bytes:
    """Returns the annex of the document's trailer, which is empty if there is none. Raises ValueError."""
    packed = _packed(document)
    return _inflated(_inflated(packed[1:])[1])[0] if packed[:1] == _COMPRESSED else b""


def _packed(document: bytes) -> bytes:
    if not (digits := document[len(without_trailer(document)) :]):
        return b""
    if len(digits) % 4:
        raise ValueError("the whitespace after the JSON has been changed")
    return int(digits.translate(_TO_DIGITS), 4).to_bytes(len(digits) // 4)


def _inflated(streams: bytes) -> tuple[bytes, bytes]:
    """Returns the data of the first zlib stream, and the bytes after that stream."""
    reader = zlib.decompressobj()
    try:
        return reader.decompress(streams, _MAX_DATA_BYTES), reader.unused_data
    except zlib.error as error:
        raise ValueError(f"the whitespace after the JSON has been changed: {error}") from None
