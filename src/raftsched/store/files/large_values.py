"""Reads a large value from the disk at once, instead of by a page fault for each of its pages.

LMDB stores a value of more than half a page on adjacent *overflow pages*. Moving a cursor to it reads only the first,
but py-lmdb touches one after another before it returns the value, even as a buffer. Without readahead (readahead.py), a
cold value of 4 MiB would wait for the disk 1,024 times. So the kernel is first asked for the whole value.

py-lmdb has no call for a value's address or size, so this module takes both from the cursor's C structure. They also
allow reading only a part of a value.
"""

from __future__ import annotations

import ctypes
import mmap
from collections.abc import Iterable, Iterator
from typing import Any

import lmdb

from raftsched.store.files.pages import ADVICE_BYTES

# PyDLL keeps the GIL. The advice does not wait for the data, and regaining the GIL can take milliseconds.
_madvise = ctypes.PyDLL(None).madvise
_madvise.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int


class _CursorEnd(ctypes.Structure):
    """The last fields of `CursorObject` in py-lmdb's cpython.c: the current value, and three numbers."""

    _fields_ = (("size", ctypes.c_size_t), ("address", ctypes.c_size_t), ("rest", ctypes.c_int * 3))


# Any other build of py-lmdb reads whole values, page by page. A test fails then, so that an update includes a check of
# the structure.
_KNOWN_CURSOR = lmdb.Cursor if lmdb.__version__ == "3.1.0" and hasattr(lmdb, "cpython") else None
_END_OFFSET = lmdb.Cursor.__basicsize__ - ctypes.sizeof(_CursorEnd)


class LargeValueCursor:
    """An LMDB cursor that requests a large value before it reads it. Other methods pass through."""

    __slots__ = ("_current", "_cursor", "key", "set_key", "set_range")

    def __init__(self, cursor: lmdb.Cursor[bytes]) -> None:
        self._cursor = cursor
        is_known = type(cursor) is _KNOWN_CURSOR
        # Lies within `_cursor`, so it follows each move, and must not outlive the cursor.
        self._current = _CursorEnd.from_address(id(cursor) + _END_OFFSET) if is_known else _CursorEnd()
        # The most frequent calls avoid the cost of `__getattr__`.
        self.key, self.set_key, self.set_range = cursor.key, cursor.set_key, cursor.set_range

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cursor, name)

    def value(self) -> bytes:
        if (size := self._current.size) > mmap.PAGESIZE:
            self._request(0, size)
        return self._cursor.value()

    def size(self) -> int:
        """Returns the length of the current value, without reading it."""
        # `key` raises if the transaction has ended, and updates `_current` if a write has moved the value.
        self.key()
        return self._current.size or len(self._cursor.value())

    def part(self, start: int, stop: int) -> bytes:
        """Returns `value()[start:stop]`, and reads no other pages."""
        self.key()
        if (size := self._current.size) <= mmap.PAGESIZE:
            return self._cursor.value()[start:stop]
        wanted = range(size)[start:stop]
        if len(wanted) > mmap.PAGESIZE:
            self._request(wanted.start, wanted.stop)
        return ctypes.string_at(self._current.address + wanted.start, len(wanted))

    def item(self) -> tuple[bytes, bytes]:
        return self.key(), self.value()

    def get(self, key: bytes, default: bytes | None = None) -> bytes | None:
        return self.value() if self.set_key(key) else default

    def get_part(self, key: bytes, start: int, stop: int) -> bytes | None:
        return self.part(start, stop) if self.set_key(key) else None

    def get_each(self, wanted: Iterable[bytes]) -> list[bytes | None]:
        """Returns the value of each key, or None. The disk reads all the large values concurrently."""
        set_key, value, current = self.set_key, self._cursor.value, self._current
        found: list[bytes | None] = []
        requested = []
        for key in wanted:
            if not set_key(key):
                found.append(None)
            elif current.size <= mmap.PAGESIZE:
                found.append(value())
            else:
                self._request(0, current.size)
                requested.append((len(found), key))
                found.append(None)
        for at, key in requested:
            found[at] = self._cursor.get(key)
        return found

    def get_small(self, wanted: Iterable[bytes], max_bytes: int) -> list[tuple[bytes, bytes | None]]:
        """Returns (key, value) for the keys that exist. A value above `max_bytes` is not read, and given as None."""
        set_key, value, current = self.set_key, self._cursor.value, self._current
        return [(key, value() if current.size <= max_bytes else None) for key in wanted if set_key(key)]

    def getmulti(self, wanted: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        listed = list(wanted)
        return [(key, value) for key, value in zip(listed, self.get_each(listed), strict=True) if value is not None]

    def __iter__(self) -> Iterator[Any]:
        return self.iternext()

    def iternext(self, *, keys: bool = True, values: bool = True) -> Iterator[Any]:
        return self._rows(self._cursor.iternext(values=False), keys=keys, values=values)

    def iterprev(self, *, keys: bool = True, values: bool = True) -> Iterator[Any]:
        return self._rows(self._cursor.iterprev(values=False), keys=keys, values=values)

    def _rows(self, moves: Iterator[bytes], *, keys: bool, values: bool) -> Iterator[Any]:
        if not values:
            return moves
        return ((key, self.value()) for key in moves) if keys else (self.value() for _ in moves)

    def _request(self, start: int, stop: int) -> None:
        """Makes the kernel start reading these bytes of the current value."""
        first, end = self._current.address + start, self._current.address + stop
        for address in range(first - first % mmap.PAGESIZE, end, ADVICE_BYTES):
            # The result is ignored: a kernel that refuses the advice still reads correctly.
            _madvise(address, min(ADVICE_BYTES, end - address), mmap.MADV_WILLNEED)


def of(cursor: lmdb.Cursor[bytes] | LargeValueCursor) -> LargeValueCursor:
    """Gives the cursor of any table the methods `size` and `part`, which a wrapped cursor has already."""
    return cursor if hasattr(type(cursor), "part") else LargeValueCursor(cursor)  # type: ignore[return-value,arg-type]
