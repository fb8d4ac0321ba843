"""Parses the parts of an LMDB file that LMDB's API does not expose: the meta pages, the free list, and branch pages.

This module calls LMDB's meta pages *root pages*. The layout is that of LMDB 0.9 on 64-bit systems (MDB_meta, MDB_db,
MDB_page and MDB_node in mdb.c).
"""

import os
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raftsched.common import system
from raftsched.store.id_ranges import ranges_in

ROOT_PAGES = 2
# A root page: the records of the free-page table and the main table, the last page in use, and the transaction id.
_ROOT = struct.Struct("=40x48s48sQQ")
_ROOT_END = struct.Struct("=QQ")
_PAGE_BYTES = struct.Struct("=40xI")
# A table's record: the depth of its B-tree, and the number of its top page.
_TABLE = struct.Struct("=6xH32xQ")
# A page header: the page's number, its kind, and the end of the list of row offsets that follows.
_PAGE = struct.Struct("=Q2xHH2x")
BRANCH, LEAF = 1, 2
# A row header: the value's size and flags (in a branch page: the low and high bits of a page number), and the key's
# size.
_ROW = struct.Struct("=IHH")
VALUE_ON_OWN_PAGES = 1
_NUMBER = struct.Struct("=Q")
# Linux cuts advice off at the disk's readahead window, which by default has this size.
ADVICE_BYTES = 128 << 10
# The errors raised for pages that are corrupt or have been reused.
UNREADABLE = (LookupError, struct.error)


@dataclass(frozen=True, slots=True)
class Root:
    """A root page. Commits alternate between the two, and LMDB opens the one with the higher `commit` id."""

    slot: int
    free_table: bytes
    main_table: bytes
    last_page: int
    commit: int


class RowLayout(NamedTuple):
    """A row's key with its offset in the file, and the page that the row refers to: a child, a large value, or 0.

    For a large value, `value_end` is the offset of its end.
    """

    key: bytes
    key_at: int
    page: int
    value_end: int


class Pages:
    """Reads an open LMDB file, to which nothing may commit meanwhile. Every method may raise UNREADABLE and OSError."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._file_bytes = os.fstat(descriptor).st_size
        self.page_bytes: int = _PAGE_BYTES.unpack(self._read(0, _PAGE_BYTES.size))[0]

    @property
    def count(self) -> int:
        """The number of whole pages in the file."""
        return self._file_bytes // self.page_bytes

    def roots(self) -> list[Root]:
        return [Root(slot, *_ROOT.unpack_from(self._page(slot))) for slot in range(ROOT_PAGES)]

    def find(self, table: bytes, key: bytes) -> bytes:
        """Returns the value of a key in a small table. `table` is the table's record."""
        return dict(self._rows(*_TABLE.unpack(table)))[key]

    def tables(self, root: Root) -> list[bytes]:
        """Returns the records of the named tables."""
        return [record for _, record in self._rows(*_TABLE.unpack(root.main_table))]

    def layout(self, number: int, kind: int) -> tuple[range, list[RowLayout]]:
        """Returns the file offsets of the unused middle of a branch or leaf page, and its rows in ascending order."""
        page, offsets = self.tree_page(number, kind)
        start, rows = number * self.page_bytes, []
        for offset in offsets:
            size, flags, key_bytes = _ROW.unpack_from(page, offset)
            key_at = offset + _ROW.size
            target = value_end = 0
            if kind == BRANCH:
                target = flags << 32 | size
            elif flags & VALUE_ON_OWN_PAGES:
                (target,) = _NUMBER.unpack_from(page, key_at + key_bytes)
                value_end = target * self.page_bytes + _PAGE.size + size
            rows.append(RowLayout(page[key_at : key_at + key_bytes], start + key_at, target, value_end))
        return range(start + _PAGE.size + offsets.nbytes, start + min(offsets)), rows

    def free_pages(self, root: Root) -> Iterator[tuple[int, Sequence[int]]]:
        """Yields each transaction id, newest first, with the pages that it freed, in descending order."""
        for key, value in self._rows(*_TABLE.unpack(root.free_table)):
            (count,) = _NUMBER.unpack_from(value)
            yield _NUMBER.unpack(key)[0], struct.unpack_from(f"={count}Q", value, _NUMBER.size)

    def renumber(self, root: Root, *, last_page: int, commit: int) -> None:
        """Durably overwrites a root page's last page and transaction id.

        The write is atomic, as it lies within one sector.
        """
        offset = root.slot * self.page_bytes + _ROOT.size - _ROOT_END.size
        os.pwrite(self._descriptor, _ROOT_END.pack(last_page, commit), offset)
        system.sync_file(self._descriptor)

    def top_of(self, table: bytes) -> tuple[int, int]:
        """Returns the depth of a table's B-tree, and the number of its top page. Both are 0 if it is empty."""
        depth, top = _TABLE.unpack(table)
        if depth and top >= self.count:
            raise LookupError(f"the file has no page {top}")
        return (depth, top) if depth else (0, 0)

    def advise(self, numbers: Sequence[int]) -> None:
        """Makes the kernel start reading these pages, which must ascend."""
        for first, count in ranges_in(numbers):
            end = (first + count) * self.page_bytes
            for start in range(first * self.page_bytes, end, ADVICE_BYTES):
                system.prefetch(self._descriptor, start, min(ADVICE_BYTES, end - start))

    def joined(self, numbers: Sequence[int], *, padding: int) -> bytes:
        """Returns these pages one after another, followed by `padding` zero bytes."""
        size = self.page_bytes
        return b"".join([*[self._read(number * size, size) for number in numbers], bytes(padding)])

    def tree_page(self, number: int, kind: int) -> tuple[bytes, memoryview]:
        """Returns a page that must be of this kind, and the offsets of its rows."""
        page = self._page(number)
        own_number, own_kind, list_end = _PAGE.unpack_from(page)
        if (own_number, own_kind) != (number, kind):
            raise LookupError(f"page {number} does not belong to its tree")
        offsets = memoryview(page).cast("H")
        if not _PAGE.size <= list_end <= len(page):
            raise LookupError(f"the rows of page {number} lie outside it")
        return page, offsets[_PAGE.size // offsets.itemsize : list_end // offsets.itemsize]

    def _rows(self, depth: int, number: int) -> Iterator[tuple[bytes, bytes]]:
        """Yields the keys and values of the subtree at page `number`, in descending order."""
        if depth == 0:
            return
        kind = LEAF if depth == 1 else BRANCH
        page, offsets = self.tree_page(number, kind)
        for offset in reversed(offsets):
            size, flags, key_bytes = _ROW.unpack_from(page, offset)
            value_at = offset + _ROW.size + key_bytes
            key = page[offset + _ROW.size : value_at]
            if kind == BRANCH:
                yield from self._rows(depth - 1, flags << 32 | size)
            elif flags & VALUE_ON_OWN_PAGES:
                yield key, self._read(_NUMBER.unpack_from(page, value_at)[0] * self.page_bytes + _PAGE.size, size)
            else:
                yield key, page[value_at : value_at + size]

    def _page(self, number: int) -> bytes:
        return self._read(number * self.page_bytes, self.page_bytes)

    def _read(self, offset: int, size: int) -> bytes:
        if offset + size > self._file_bytes:
            raise LookupError(f"the file ends before byte {offset + size}")
        return os.pread(self._descriptor, size, offset)
