"""Counts the pages that each commit of an LMDB environment writes, by table.

LMDB copies a page before it changes it, and never reuses a page of the previous commit. The pages that a commit wrote
are therefore those whose numbers were not in the table's tree before. The trees are read from the file, in the format
of LMDB 0.9 on a 64-bit machine. The list of free pages and the meta page are not counted.
"""

import mmap
import struct
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

# A page's flags, and the end of its array of node offsets.
_PAGE = struct.Struct("=10xHH2x")
# The first page of a large value has the value's length in pages.
_OVERFLOW_PAGE = struct.Struct("=12xI")
# A meta page's root of the table of tables, and its transaction id.
_META_PAGE = struct.Struct("=128xQ8xQ")
# A node's child page (in a branch), its flags, and the length of its key.
_NODE = struct.Struct("=IHH")
_TABLE_ROOT = struct.Struct("=40xQ")
_PAGE_NUMBER = struct.Struct("=Q")
_BRANCH, _OVERFLOW, _HAS_LARGE_VALUE = 1, 4, 1
_NO_ROOT = 2**64 - 1


class DirtyPages:
    """Adds up `written_bytes` by table. Call `count` after every commit."""

    def __init__(self, environment: Path) -> None:
        self._path = environment / "data.mdb"
        self.written_bytes: Counter[str] = Counter()
        # The pages of all tables as of the last `count`, each with the pages that it refers to.
        self._children: dict[int, list[int]] = {}
        self.count()
        self.written_bytes.clear()

    def count(self) -> None:
        known, self._children = self._children, {}
        with self._path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            metas = [_META_PAGE.unpack_from(data, page * mmap.PAGESIZE) for page in (0, 1)]
            for table, root in _roots(data, max(metas, key=lambda meta: meta[1])[0]):
                unvisited = [] if root == _NO_ROOT else [root]
                while unvisited:
                    page = unvisited.pop()
                    if page not in known:
                        length, known[page] = _length_and_children(data, page)
                        self.written_bytes[table] += length * mmap.PAGESIZE
                    self._children[page] = known[page]
                    unvisited += known[page]


def _flags(data: mmap.mmap, page: int) -> int:
    return int(_PAGE.unpack_from(data, page * mmap.PAGESIZE)[0])


def _nodes(data: mmap.mmap, page: int) -> Iterator[tuple[int, int, slice]]:
    """Yields each node's child page, its flags and the position of its key. The value follows the key."""
    start = page * mmap.PAGESIZE
    _, end = _PAGE.unpack_from(data, start)
    for (offset,) in struct.iter_unpack("=H", data[start + _PAGE.size : start + end]):
        child, flags, key_bytes = _NODE.unpack_from(data, start + offset)
        key_at = start + offset + _NODE.size
        yield child, flags, slice(key_at, key_at + key_bytes)


def _roots(data: mmap.mmap, page: int) -> Iterator[tuple[str, int]]:
    for child, _, key in _nodes(data, page):
        if _flags(data, page) & _BRANCH:
            yield from _roots(data, child)
        else:
            yield data[key].decode(), _TABLE_ROOT.unpack_from(data, key.stop)[0]


def _length_and_children(data: mmap.mmap, page: int) -> tuple[int, list[int]]:
    if _flags(data, page) & _OVERFLOW:
        return _OVERFLOW_PAGE.unpack_from(data, page * mmap.PAGESIZE)[0], []
    if _flags(data, page) & _BRANCH:
        return 1, [child for child, _, _ in _nodes(data, page)]
    large = [key.stop for _, flags, key in _nodes(data, page) if flags & _HAS_LARGE_VALUE]
    return 1, [_PAGE_NUMBER.unpack_from(data, at)[0] for at in large]
