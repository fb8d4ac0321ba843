"""A cursor that verifies every row that it visits, and the absence of every row that it does not find.

A corrupt key hides its row, and may mislead LMDB's binary search for other rows. Such a search always ends next to the
corrupt key. So a key is truly absent if the rows on both sides of its *gap* are intact, and enclose it.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, compress, repeat, starmap, takewhile
from operator import is_, is_not, itemgetter, lt
from typing import Any, cast

import lmdb

from raftsched.store.checksums.layout import (
    ABOVE_ALL_KEYS,
    CHUNK_BYTES,
    STORED_CHUNK_BYTES,
    RowCodec,
    seeds,
    try_as_single_chunks,
    value_bytes,
)
from raftsched.store.files.large_values import LargeValueCursor

_KEY, _VALUE, _ROW, _IS_INTACT = itemgetter(0), itemgetter(1), itemgetter(0, 1), itemgetter(2)
_OUT_OF_ORDER = "is near keys that are out of order"


class CheckedCursor:
    """Has the reading methods of `LargeValueCursor`, for values without their checksums. Raises lmdb.CorruptedError.

    A move verifies only a row's first chunk, which covers its key and size. Other chunks are verified when read.
    """

    __slots__ = ("_codec", "_cursor", "_large", "_value", "_verified", "key")

    def __init__(self, cursor: lmdb.Cursor[bytes], codec: RowCodec, has_large_values: bool) -> None:
        self._cursor, self._codec, self.key = cursor, codec, cursor.key
        # The same cursor, if the table has values that must not be read as a whole.
        self._large = LargeValueCursor(cursor) if has_large_values else None
        # The stored row that a move has verified last, and its value. Callers usually read that row next.
        self._verified: tuple[bytes, bytes] | None = None
        self._value = b""

    def first(self) -> bool:
        return self._cursor.first() and self._verified_key() != b""

    def last(self) -> bool:
        return self._cursor.last() and self._verified_key() != b""

    def next(self) -> bool:
        return self._cursor.next() and self._verified_key() != b""

    def prev(self) -> bool:
        return self._cursor.prev() and self._verified_key() != b""

    def set_key(self, key: bytes) -> bool:
        if self._cursor.set_key(key):
            return self._verified_key() == key
        self.verify_gap(key)
        # The cursor must end up at no row.
        self._cursor.set_key(key)
        return False

    def set_range(self, key: bytes) -> bool:
        if (following := self._find(key)) != key:
            # It steps back to the verified row. A second search could take another path, and meet a corrupt key.
            _ = self._cursor.next() if self.key() else self._cursor.first()
            if self.key() != following:
                raise self._codec.error(key, _OUT_OF_ORDER)
        return following != b""

    def verify_gap(self, absent: bytes) -> bytes:
        """Returns the key after one that a search has missed, or b"". It ends on the row before, if any."""
        if (following := self._find(absent)) == absent:
            raise self._codec.error(absent, _OUT_OF_ORDER)
        return following

    def gap_around(self, absent: bytes) -> tuple[bytes, bytes]:
        """Like `verify_gap`, but returns the bounds between which the table has no key."""
        following = self.verify_gap(absent)
        return self.key(), following or ABOVE_ALL_KEYS

    def _find(self, key: bytes) -> bytes:
        """Returns the first key from `key` on, or b"". Unless that is `key`, the cursor ends on the row before it."""
        cursor = self._cursor
        following = self._verified_key() if cursor.set_range(key) else b""
        if following != key:
            has_previous = cursor.prev() if following else cursor.last()
            if b"" < following < key or (has_previous and self._verified_key() >= key):
                raise self._codec.error(key, _OUT_OF_ORDER)
        return following

    def verify_keys(self, keys: Sequence[bytes]) -> None:
        """Verifies that these rows exist or are absent, without reading a large value."""
        if self._large is None:
            self.get_each(keys)
            return
        for key, value in self.get_small(keys, STORED_CHUNK_BYTES):
            if value is None:
                self.set_key(key)

    def verify_gaps(self, absent: Iterable[bytes]) -> None:
        ordered, at = sorted(absent), 0
        while at < len(ordered) and (following := self.verify_gap(ordered[at])):
            at = bisect_left(ordered, following, at + 1)
            if self._large is None and at < len(ordered):
                self._verify_many_gaps(ordered[at:])
                return

    def _verify_many_gaps(self, ordered: list[bytes]) -> None:
        """Like `verify_gap` for ascending keys above the table's first, without Python code for each."""
        cursor = self._cursor
        self.last()
        if inner := ordered[: bisect_right(ordered, self.key())]:
            items, moves = starmap(cursor.item, repeat(())), starmap(cursor.prev, repeat(()))
            visits = zip(map(cursor.set_range, inner), items, moves, items, strict=False)
            _, after, _, before = zip(*visits, strict=True)
            self._codec.verify({*before, *after})
            if False in map(lt, map(_KEY, before), inner) or False in map(lt, inner, map(_KEY, after)):
                raise self._codec.error(inner[0], _OUT_OF_ORDER)

    def _verified_key(self) -> bytes:
        if self._large is not None and self._large.size() > STORED_CHUNK_BYTES:
            self.part(0, 1)
            return self.key()
        if (row := self._cursor.item()) != self._verified:
            self._value, self._verified = self._codec.decode(*row), row
        return row[0]

    def value(self) -> bytes:
        if (row := (self._large or self._cursor).item()) == self._verified:
            return self._value
        return row[0] and self._codec.decode(*row)

    def item(self) -> tuple[bytes, bytes]:
        return self.key(), self.value()

    def size(self) -> int:
        stored_bytes = (self._large or LargeValueCursor(self._cursor)).size()
        return value_bytes(stored_bytes) if self._codec.covers(self.key()) else stored_bytes

    def part(self, start: int, stop: int) -> bytes:
        large = self._large or LargeValueCursor(self._cursor)
        if (stored_bytes := large.size()) <= STORED_CHUNK_BYTES:
            return self._codec.decode(*self._cursor.item())[start:stop]
        if not self._codec.covers(key := self.key()):
            return large.part(start, stop)
        # Even an empty part reads one chunk, which verifies the size.
        first = min(start // CHUNK_BYTES, (stored_bytes - 1) // STORED_CHUNK_BYTES)
        end = max(first + 1, -(-stop // CHUNK_BYTES))
        stored = large.part(first * STORED_CHUNK_BYTES, end * STORED_CHUNK_BYTES)
        chunks = self._codec.decode_chunks(key, stored, seeds(stored_bytes, first * STORED_CHUNK_BYTES))
        return chunks[start - first * CHUNK_BYTES : stop - first * CHUNK_BYTES]

    def get(self, key: bytes, default: bytes | None = None) -> bytes | None:
        if (stored := (self._large or self._cursor).get(key)) is not None:
            return self._codec.decode(key, stored)
        self.verify_gap(key)
        return default

    def get_part(self, key: bytes, start: int, stop: int) -> bytes | None:
        if self._cursor.set_key(key):
            return self.part(start, stop)
        self.verify_gap(key)
        return None

    def get_each(self, wanted: Iterable[bytes]) -> list[bytes | None]:
        keys = [*wanted]
        stored = self._large.get_each(keys) if self._large else [*map(self._cursor.get, keys)]
        if all(stored) or None not in stored:
            values = self._codec.decode_all(keys, cast("list[bytes]", stored), are_alike=not self._large)
            return cast("list[bytes | None]", values)
        self.verify_gaps(compress(keys, map(is_, stored, repeat(None))))
        return self._decode_some(keys, stored)

    def getmulti(self, wanted: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        keys = [*wanted]
        values: list[Any] = self.get_each(keys)
        return [*compress(zip(keys, values, strict=True), map(is_not, values, repeat(None)))]

    def get_small(self, wanted: Iterable[bytes], max_bytes: int) -> list[tuple[bytes, bytes | None]]:
        """Here, `max_bytes` limits the stored size."""
        listed = [*wanted]
        found = (self._large or LargeValueCursor(self._cursor)).get_small(listed, max_bytes)
        keys = [*map(_KEY, found)]
        if len(keys) < len(listed):
            self.verify_gaps({*listed}.difference(keys))
        return [*zip(keys, self._decode_some(keys, [*map(_VALUE, found)]), strict=True)]

    def _decode_some(self, keys: Sequence[bytes], stored: Sequence[Any]) -> list[bytes | None]:
        """Decodes the values that are not None."""
        if True not in (is_present := [*map(is_not, stored, repeat(None))]):
            return [*stored]
        present = [*compress(keys, is_present)]
        values = self._codec.decode_all(present, [*compress(stored, is_present)])
        return [*map(dict(zip(present, values, strict=True)).get, keys)]

    def __iter__(self) -> Iterator[Any]:
        return self.iternext()

    def iternext(self, keys: bool = True, values: bool = True) -> Iterator[Any]:
        return self._rows(self._cursor.iternext, keys=keys, values=values)

    def iterprev(self, keys: bool = True, values: bool = True) -> Iterator[Any]:
        return self._rows(self._cursor.iterprev, keys=keys, values=values)

    def _rows(self, iterate: Callable[..., Iterator[Any]], *, keys: bool, values: bool) -> Iterator[Any]:
        read = (self.item if keys else self.value) if values else self._verified_key
        if self._large is not None or self._codec.end != ABOVE_ALL_KEYS or self._codec.exempt:
            return (read() for _ in iterate(values=False))
        pick = (_ROW if keys else _VALUE) if values else _KEY
        return chain.from_iterable(self._runs(try_as_single_chunks(iterate()), pick, read))

    def _runs(self, tried: Iterator[Any], pick: Callable[[Any], Any], read: Callable[[], Any]) -> Iterator[Any]:
        """Yields runs of small, intact rows, which take no Python code. `read` handles each row between two runs."""
        while True:
            yield map(pick, takewhile(_IS_INTACT, tried))
            if not self.key():
                return
            yield (read(),)
