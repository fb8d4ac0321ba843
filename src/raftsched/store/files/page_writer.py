"""Builds an LMDB file from sorted rows as a stream of pages, with constant memory and without a disk.

LMDB's own copy needs one read transaction from start to end, which a scan (store/scan.py) avoids. The layout is the one
that pages.py reads. Each B-tree is built from the bottom up, so a page follows all pages that it refers to. Only the
two root pages break that order: they begin the file, and are known last.
"""

import mmap
import struct
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import accumulate
from operator import sub

from raftsched.store.files.pages import ROOT_PAGES

# The size that LMDB chooses for a new file.
PAGE_BYTES = min(mmap.PAGESIZE, 32 << 10)
HEAD_BYTES = ROOT_PAGES * PAGE_BYTES

# MDB_page: the page's number and kind, and then the bounds of its free space, or the number of a value's pages.
_PAGE, _VALUE_PAGE = struct.Struct("=Q2xHHH"), struct.Struct("=Q2xHI")
_BRANCH, _LEAF, _OVERFLOW, _ROOT = 1, 2, 4, 8
# MDB_node: the value's size and flags (in a branch page: the low and high bits of a page number), and the key's size.
_ROW = struct.Struct("=IHH")
_VALUE_ON_OWN_PAGES, _VALUE_IS_TABLE = 1, 2
# MDB_db: the page size (only in the table of free pages), flags, depth, the numbers of branch, leaf and overflow pages
# and of rows, and the top page.
_TABLE = struct.Struct("=IHHQQQQQ")
_INTEGER_KEYS, _NO_PAGE = 8, (1 << 64) - 1
_EMPTY_TABLE = _TABLE.pack(0, 0, 0, 0, 0, 0, 0, _NO_PAGE)
_NO_FREE_PAGES = _TABLE.pack(PAGE_BYTES, _INTEGER_KEYS, 0, 0, 0, 0, 0, _NO_PAGE)
# MDB_meta: magic, version, the map's size, the table of free pages, the main table, the last page, the transaction id.
_META = struct.Struct("=II8xQ48s48sQQ")
_MAGIC, _VERSION = 0xBEEFC0DE, 1
_NUMBER = struct.Struct("=Q")

_OFFSET_BYTES = 2
_ROOM_BYTES = PAGE_BYTES - _PAGE.size
# A key and value that are together larger than this are stored apart, so that every leaf has room for two rows.
_INLINE_MAX_BYTES = _ROOM_BYTES // 2 - _OFFSET_BYTES - _ROW.size


class PageWriter:
    """Numbers the pages after the root pages, and buffers them until `take`."""

    def __init__(self) -> None:
        self.next_page = ROOT_PAGES
        self._parts: list[bytes] = []

    def take(self) -> bytes:
        parts, self._parts = self._parts, []
        return b"".join(parts)

    def finish(self, tables: Mapping[str, bytes]) -> bytes:
        """Writes the main table from each table's `TreeWriter.finish`, and returns the file's first HEAD_BYTES."""
        main = TreeWriter(self)
        main.add(sorted((name.encode(), record) for name, record in tables.items()), _VALUE_IS_TABLE)
        record = main.finish()
        return self._root_page(0, _EMPTY_TABLE, ROOT_PAGES - 1) + self._root_page(1, record, self.next_page - 1)

    def write_rows(self, kind: int, rows: list[bytes]) -> int:
        """Writes a branch or leaf page, and returns its number. Rows fill a page from its end."""
        _, *offsets = accumulate(map(len, rows), sub, initial=PAGE_BYTES)
        free_from, free_to = _PAGE.size + _OFFSET_BYTES * len(rows), offsets[-1]
        header = _PAGE.pack(self.next_page, kind, free_from, free_to)
        self._parts += header, struct.pack(f"={len(rows)}H", *offsets), bytes(free_to - free_from), *reversed(rows)
        self.next_page += 1
        return self.next_page - 1

    def write_value(self, value: bytes) -> int:
        """Writes a value to overflow pages, and returns how many it takes."""
        size = _VALUE_PAGE.size + len(value)
        count = -(-size // PAGE_BYTES)
        self._parts += _VALUE_PAGE.pack(self.next_page, _OVERFLOW, count), value, bytes(-size % PAGE_BYTES)
        self.next_page += count
        return count

    def _root_page(self, number: int, main_table: bytes, last_page: int) -> bytes:
        meta = _META.pack(_MAGIC, _VERSION, self.next_page * PAGE_BYTES, _NO_FREE_PAGES, main_table, last_page, number)
        return (_PAGE.pack(number, _ROOT, 0, 0) + meta).ljust(PAGE_BYTES, b"\0")


@dataclass(slots=True)
class _Branch:
    """An unfinished branch page: the lowest key and the page number of each child, and the bytes that they take."""

    children: list[tuple[bytes, int]] = field(default_factory=list)
    size: int = 0


class TreeWriter:
    """Writes one table's B-tree, with full pages.

    Invariant: each of `_branches` but the highest has two children or more, which LMDB demands of a branch page.
    """

    def __init__(self, pages: PageWriter) -> None:
        self._pages = pages
        # The unfinished leaf: its packed rows, its lowest key, and its free bytes, which are 0 before the first row.
        self._leaf: list[bytes] = []
        self._lowest_key = b""
        self._room_bytes = 0
        # The unfinished page at each height above the leaves.
        self._branches: list[_Branch] = []
        self._branch_pages = self._leaf_pages = self._overflow_pages = self._rows = 0

    def add(self, rows: Iterable[tuple[bytes, bytes]], flags: int = 0) -> None:
        """Adds rows, whose keys must ascend over all calls."""
        pack, leaf, room_bytes = _ROW.pack, self._leaf, self._room_bytes
        for key, value in rows:
            if len(key) + len(value) <= _INLINE_MAX_BYTES:
                row = pack(len(value), flags, len(key)) + key + value
            else:
                row = pack(len(value), _VALUE_ON_OWN_PAGES, len(key)) + key + _NUMBER.pack(self._pages.next_page)
                self._overflow_pages += self._pages.write_value(value)
            if len(row) & 1:
                row += b"\0"
            if (size := len(row) + _OFFSET_BYTES) > room_bytes:
                self._write_leaf()
                self._lowest_key, room_bytes = key, _ROOM_BYTES
            leaf.append(row)
            room_bytes -= size
        self._room_bytes = room_bytes

    def finish(self) -> bytes:
        """Writes the unfinished pages, and returns the table's record."""
        self._write_leaf()
        if not self._rows:
            return _EMPTY_TABLE
        height = 0
        while len(children := self._branches[height].children) > 1:
            self._write_branch(height, children)
            height += 1
        ((_, top),) = children
        counts = self._branch_pages, self._leaf_pages, self._overflow_pages, self._rows
        return _TABLE.pack(0, 0, height + 1, *counts, top)

    def _write_leaf(self) -> None:
        if self._leaf:
            self._add_child(0, self._lowest_key, self._pages.write_rows(_LEAF, self._leaf))
            self._leaf_pages += 1
            self._rows += len(self._leaf)
            self._leaf.clear()

    def _add_child(self, height: int, key: bytes, page: int) -> None:
        if height == len(self._branches):
            self._branches.append(_Branch())
        size = len(_branch_row(key, page)) + _OFFSET_BYTES
        if self._branches[height].size + size > _ROOM_BYTES:
            *children, last = self._branches[height].children
            self._write_branch(height, children)
            self._branches[height] = _Branch()
            self._add_child(height, *last)
        self._branches[height].children.append((key, page))
        self._branches[height].size += size

    def _write_branch(self, height: int, children: list[tuple[bytes, int]]) -> None:
        # The first child's key is stored in the page above.
        (lowest_key, first), *others = children
        rows = [_branch_row(b"", first), *(_branch_row(key, page) for key, page in others)]
        self._add_child(height + 1, lowest_key, self._pages.write_rows(_BRANCH, rows))
        self._branch_pages += 1


def _branch_row(key: bytes, page: int) -> bytes:
    return _ROW.pack(page & 0xFFFF_FFFF, page >> 32, len(key)) + key + bytes(len(key) & 1)
