"""Reserves disk space for a file, and returns an LMDB file's free pages to the file system.

LMDB never shrinks its file, and a compacted copy needs space that a full disk lacks. Punching holes into the file frees
space without needing any. LMDB does not read a free page, so a hole is safe wherever LMDB itself may overwrite the
page.
"""

import errno
import os
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import lmdb

from raftsched.common import system
from raftsched.model.errors import StoreCorrupt
from raftsched.store.files.pages import ROOT_PAGES, UNREADABLE, Pages

# The unit of st_blocks.
_BLOCK_BYTES = 512
# The longest hole that one system call makes.
_RANGE_PAGES = 1_024


def allocated_bytes(path: Path) -> int:
    """Returns the disk space that a file occupies, or 0 if it does not exist."""
    try:
        return path.stat().st_blocks * _BLOCK_BYTES
    except FileNotFoundError:
        return 0


def allocate(path: Path, size: int) -> None:
    """Creates a file that occupies `size` bytes, without writing them.

    On failure it raises OSError and leaves no file.
    """
    try:
        with path.open("wb") as file:
            system.allocate(file.fileno(), size)
    except OSError:
        path.unlink(missing_ok=True)
        raise


def oldest_needed_commit(environment: lmdb.Environment) -> int:
    """Returns the `freed_before` with which `release_free_pages` is safe for an open environment."""
    # A freed page may still be needed by an open reader, or by the commit before the last, to which a power loss may
    # return the file. LMDB spares the same pages (mdb_find_oldest). The columns of its reader table are process, thread
    # and transaction id.
    columns = (line.split()[-1] for line in environment.readers().splitlines())
    return min([environment.info()["last_txnid"], *(int(commit) for commit in columns if commit.isdigit())])


def release_free_pages(data: Path, *, freed_before: int, wanted_bytes: int, within_s: float) -> int:
    """Punches holes for pages that were freed before the LMDB transaction `freed_before`, and returns the bytes gained.

    It stops after `wanted_bytes` or `within_s`. The most recently freed pages go first, since LMDB reuses them last, so
    their holes last longest. No write transaction may be open. Raises OSError and StoreCorrupt.
    """
    before, gained, end_s = allocated_bytes(data), 0, None
    with data.open("r+b", buffering=0) as file:
        try:
            for offset, size in _free_ranges(Pages(file.fileno()), freed_before):
                if not _has_data(file.fileno(), offset, size):
                    continue
                # The time limit starts at the first new hole. Otherwise every call could spend all its time on skipping
                # the holes of earlier calls.
                end_s = end_s or time.monotonic() + within_s
                system.punch_hole(file.fileno(), offset, size)
                gained = before - allocated_bytes(data)
                if gained >= wanted_bytes or time.monotonic() >= end_s:
                    break
        except UNREADABLE as error:
            raise StoreCorrupt(f"{data} is corrupt in its list of free pages: {error}") from error
    return max(0, gained)


def _free_ranges(pages: Pages, freed_before: int) -> Iterator[tuple[int, int]]:
    """Yields (offset, size), in bytes, for each run of pages that were freed before the commit `freed_before`."""
    root = max(pages.roots(), key=lambda root: root.commit)
    for commit, free in pages.free_pages(root):
        if commit < freed_before:
            for first, count in _ranges(free):
                if first < ROOT_PAGES or first + count - 1 > root.last_page:
                    raise LookupError(f"page {first} cannot be free")
                yield first * pages.page_bytes, count * pages.page_bytes


def _ranges(descending: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yields (lowest, count) for each range of consecutive numbers."""
    lowest = count = 0
    for number in descending:
        if count and (number != lowest - 1 or count == _RANGE_PAGES):
            yield lowest, count
            count = 0
        lowest, count = number, count + 1
    if count:
        yield lowest, count


def _has_data(descriptor: int, offset: int, size: int) -> bool:
    try:
        return os.lseek(descriptor, offset, os.SEEK_DATA) < offset + size
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return False
