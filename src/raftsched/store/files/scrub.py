"""Overwrites the remains of deleted rows in a closed LMDB file, in place, so that it needs no free disk space.

LMDB leaves them in free pages, in the unused middle of a page, after the end of a large value, and in *separators*: the
keys in branch pages, which outlive the rows that they were copied from. No write here changes what a reader finds, so
an interruption at any point is harmless.
"""

import os
from pathlib import Path

from raftsched.common import system
from raftsched.model.errors import StoreCorrupt
from raftsched.store.files.pages import BRANCH, LEAF, ROOT_PAGES, UNREADABLE, Pages

# A power loss can tear a write, but not within a sector. A key is shorter than this.
_SECTOR_BYTES = 512


def scrub(data: Path) -> None:
    """Scrubs a file that has passed `check_structure`, and that no process has open. Raises StoreCorrupt or OSError."""
    with data.open("r+b", buffering=0) as file:
        # The previous commit's pages are overwritten, so no power loss may return the file to that commit.
        system.sync_file(file.fileno())
        try:
            _Scrubber(file.fileno()).run()
        except UNREADABLE as error:
            raise StoreCorrupt(f"{data} is corrupt: {error}") from error
        system.sync_file(file.fileno())


class _Scrubber:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._pages = Pages(descriptor)
        self._page_bytes = self._pages.page_bytes
        # For each page, whether a tree that has been scrubbed so far uses it.
        self._is_used = bytearray(self._pages.count)

    def run(self) -> None:
        root = max(self._pages.roots(), key=lambda root: root.commit)
        for table in (root.free_table, root.main_table, *self._pages.tables(root)):
            depth, top = self._pages.top_of(table)
            if depth:
                # The keys of the free list are transaction ids, which are not ordered as bytes.
                self._scrub_tree(depth, top, replaces_separators=table is not root.free_table)
        number = ROOT_PAGES - 1
        while (number := self._is_used.find(0, number + 1)) >= 0:
            self._zero(number * self._page_bytes, self._page_bytes)

    def _scrub_tree(self, depth: int, number: int, *, replaces_separators: bool) -> tuple[bytes, bytes]:
        """Scrubs the subtree at a page, and returns its lowest and its highest key."""
        self._is_used[number] = True
        unused, rows = self._pages.layout(number, LEAF if depth == 1 else BRANCH)
        self._zero(unused.start, len(unused))
        if depth == 1:
            for row in rows:
                if row.page:
                    end = -(-row.value_end // self._page_bytes)
                    self._is_used[row.page : end] = b"\x01" * (end - row.page)
                    self._zero(row.value_end, end * self._page_bytes - row.value_end)
            return rows[0].key, rows[-1].key
        bounds = [self._scrub_tree(depth - 1, row.page, replaces_separators=replaces_separators) for row in rows]
        if replaces_separators:
            # The first row of a branch page has no key.
            for row, (_, below), (above, _) in zip(rows[1:], bounds, bounds[1:], strict=False):
                self._replace_separator(row.key_at, row.key, below, above)
        return bounds[0][0], bounds[-1][1]

    def _replace_separator(self, offset: int, old: bytes, below: bytes, above: bytes) -> None:
        """Replaces a separator by one of the same length that derives from the stored keys on its two sides.

        Invariant: `below < separator <= above` on the disk, whichever sectors have been written.
        """
        new = _highest_key(len(old), up_to=above)
        # If the key spans two sectors, this is the length of its part in the first.
        split = -offset % _SECTOR_BYTES
        if split >= len(old) or old[:split] == new[:split]:
            self._write(offset, new)
        elif below.startswith(old[:split]):
            self._write(offset + split, b"\xff" * (len(old) - split))
        else:
            # The old first part lies strictly between the two keys, so any second part is valid with it.
            self._write(offset + split, new[split:])
            system.sync_file(self._descriptor)
            self._write(offset, new[:split])

    def _zero(self, offset: int, size: int) -> None:
        self._write(offset, bytes(size))

    def _write(self, offset: int, data: bytes) -> None:
        """Writes only what differs, so that the file's holes stay holes."""
        while os.pread(self._descriptor, len(data), offset) != data:
            os.pwrite(self._descriptor, data, offset)


def _highest_key(size: int, *, up_to: bytes) -> bytes:
    """Returns the highest key of this size that does not exceed `up_to`: b"ab\\xff" for size 3 and b"ac"."""
    if len(up_to) >= size:
        return up_to[:size]
    return (int.from_bytes(up_to.ljust(size, b"\x00")) - 1).to_bytes(size)
