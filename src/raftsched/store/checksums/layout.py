"""Converts between a row's value and its *stored* form, which has checksums.

    stored: chunk, checksum u32, chunk, checksum u32, ...

A value is cut into chunks, so that a part of it can be verified without reading the rest. Most values are one chunk,
and so is an empty value. A checksum is the XXH32 of the row's key and the chunk, which changes with any single bit.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import tee
from operator import add, itemgetter

import lmdb
from xxhash import xxh32_digest

from raftsched.store.keys import MAX_KEY_BYTES

CHECKSUM_BYTES = 4
# The first stored chunk of a large value fills the value's first LMDB page.
STORED_CHUNK_BYTES = 4_080
CHUNK_BYTES = STORED_CHUNK_BYTES - CHECKSUM_BYTES
ABOVE_ALL_KEYS = b"\xff" * (MAX_KEY_BYTES + 1)

_KEY, _STORED = itemgetter(0), itemgetter(1)
_CHUNK_PART, _CHECKSUM_PART = slice(-CHECKSUM_BYTES), slice(-CHECKSUM_BYTES, None)
_CHUNK, _CHECKSUM = itemgetter(_CHUNK_PART), itemgetter(_CHECKSUM_PART)
# An error shows only so much of a key: enough for an id, but not for a name, which may be confidential.
_SHOWN_KEY_BYTES = 8


def seeds(stored_bytes: int, start: int = 0) -> range:
    """Returns the seeds of the checksums from the stored offset `start` on. They fix each chunk's place in its row."""
    if stored_bytes <= STORED_CHUNK_BYTES:
        return range(1)
    return range(stored_bytes + start, 2 * stored_bytes, STORED_CHUNK_BYTES)


def value_bytes(stored_bytes: int) -> int:
    return stored_bytes - CHECKSUM_BYTES * -(-stored_bytes // STORED_CHUNK_BYTES)


def split(stored: bytes) -> tuple[list[bytes], list[bytes]]:
    """Returns the chunks and their checksums, unverified."""
    parts = [stored[at : at + STORED_CHUNK_BYTES] for at in range(0, len(stored) or 1, STORED_CHUNK_BYTES)]
    return [*map(_CHUNK, parts)], [*map(_CHECKSUM, parts)]


def _interleaved(chunks: Sequence[bytes | memoryview], checksums: Iterable[bytes]) -> bytes:
    parts: list[bytes | memoryview] = [b""] * (2 * len(chunks))
    parts[::2], parts[1::2] = chunks, checksums
    return b"".join(parts)


def try_as_single_chunks(stored_rows: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes, bool]]:
    """Yields each row's key and value, and whether the row is one intact chunk. It never reads ahead."""
    for_keys, for_values, for_checksums = tee(stored_rows, 3)
    keys, hashed_keys = tee(map(_KEY, for_keys))
    values, hashed_values = tee(map(_CHUNK, map(_STORED, for_values)))
    checksums = map(xxh32_digest, map(add, hashed_keys, hashed_values))
    return zip(keys, values, map(bytes.endswith, map(_STORED, for_checksums), checksums), strict=False)


@dataclass(frozen=True, slots=True)
class RowCodec:
    """Encodes and decodes the rows of one table. Those with keys below `end` have checksums, unless they are `exempt`.

    Decoding raises lmdb.CorruptedError, as LMDB does for a corrupt page.
    """

    table_name: str
    end: bytes
    exempt: frozenset[bytes] = frozenset()

    def covers(self, key: bytes) -> bool:
        return key < self.end and key not in self.exempt

    @property
    def _covers_all(self) -> bool:
        return self.end == ABOVE_ALL_KEYS and not self.exempt

    def encode(self, key: bytes, value: bytes) -> bytes:
        if key >= self.end or (self.exempt and key in self.exempt):
            return value
        if len(value) <= CHUNK_BYTES:
            return value + xxh32_digest(key + value)
        whole = memoryview(value)
        chunks = [whole[at : at + CHUNK_BYTES] for at in range(0, len(value), CHUNK_BYTES)]
        checksums = map(xxh32_digest, map(key.__add__, chunks), seeds(len(value) + CHECKSUM_BYTES * len(chunks)))
        return _interleaved(chunks, checksums)

    def encode_rows(self, keys: Sequence[bytes], values: Sequence[bytes]) -> Iterable[tuple[bytes, bytes]]:
        """Returns (key, stored) for each row."""
        stored: Iterable[bytes]
        if not self.end or not values:
            stored = values
        elif not self._covers_all or max(map(len, values)) > CHUNK_BYTES:
            stored = map(self.encode, keys, values)
        else:
            stored = map(add, values, map(xxh32_digest, map(add, keys, values)))
        return zip(keys, stored, strict=True)

    def decode(self, key: bytes, stored: bytes) -> bytes:
        if key >= self.end or (self.exempt and key in self.exempt):
            return stored
        if len(stored) > STORED_CHUNK_BYTES:
            return self.decode_chunks(key, stored, seeds(len(stored)))
        if xxh32_digest(key + (value := stored[_CHUNK_PART])) != stored[_CHECKSUM_PART]:
            raise self.error(key)
        return value

    def decode_chunks(self, key: bytes, stored: bytes, its_seeds: range) -> bytes:
        """Decodes adjacent chunks of a row that has checksums."""
        chunks, checksums = split(stored)
        if [*map(xxh32_digest, map(key.__add__, chunks), its_seeds)] != checksums:
            raise self.error(key)
        return b"".join(chunks)

    def decode_all(self, keys: Sequence[bytes], stored: Sequence[bytes], *, are_alike: bool = False) -> list[bytes]:
        """With `are_alike`, it assumes that all rows are single chunks if the first is. A wrong guess costs time."""
        if self._covers_all and stored and max(map(len, stored[:1] if are_alike else stored)) <= STORED_CHUNK_BYTES:
            values = [*map(_CHUNK, stored)]
            if _interleaved(values, map(xxh32_digest, map(add, keys, values))) == b"".join(stored):
                return values
        return [*map(self.decode, keys, stored)]

    def verify(self, stored_rows: Iterable[tuple[bytes, bytes]]) -> None:
        if self.end and (columns := [*zip(*stored_rows, strict=True)]):
            self.decode_all(*columns)

    def error(self, key: bytes, problem: str = "fails its checksum") -> lmdb.CorruptedError:
        return lmdb.CorruptedError(f"{self.describe(key)} {problem}")

    def describe(self, key: bytes) -> str:
        if self.table_name in ("jobs", "payloads"):
            return f"the row of job {int.from_bytes(key[:_SHOWN_KEY_BYTES])} in the table {self.table_name}"
        return f"the row at 0x{key[:_SHOWN_KEY_BYTES].hex()} in the table {self.table_name}"
