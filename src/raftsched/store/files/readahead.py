"""Turns the kernel's readahead off for an LMDB file's memory map, except while a scan reads most of the file.

With readahead, each page fault fetches up to megabytes around the page. In a store that is larger than memory, that
delays a lookup and evicts pages that are in use. Without readahead, a scan waits for the disk once for every page.

LMDB fixes its own setting when it opens a file, and does not reveal the map's address. So this module finds the map in
/proc and calls madvise(2) itself. On a system without /proc, readahead stays on.
"""

import ctypes
import mmap
import os
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

_LIBC = ctypes.CDLL(None, use_errno=True)
_MAPS = Path("/proc/self/maps")


class Readahead:
    """The readahead of one mapped file. Any thread may use it, as long as the file stays mapped.

    Invariant: readahead is on, for all threads, exactly while `_scans` is above 0. `_lock` guards both.
    """

    def __init__(self, data: Path) -> None:
        self._ranges = list(_mapped_ranges(data))
        self._lock = threading.Lock()
        self._scans = 0
        self._add(0)

    def scanning(self) -> AbstractContextManager[None]:
        """Turns readahead on for the block."""
        return self._counting(1)

    def resting(self) -> AbstractContextManager[None]:
        """Suspends the caller's `scanning` for the block, in which a throttled scan sleeps."""
        return self._counting(-1)

    @contextmanager
    def _counting(self, scans: int) -> Iterator[None]:
        self._add(scans)
        try:
            yield
        finally:
            self._add(-scans)

    def _add(self, scans: int) -> None:
        with self._lock:
            self._scans += scans
            advice = mmap.MADV_NORMAL if self._scans > 0 else mmap.MADV_RANDOM
            for start, end in self._ranges:
                # The result is ignored, as LMDB does: a kernel that refuses the advice still reads correctly.
                _LIBC.madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), advice)


def _mapped_ranges(data: Path) -> Iterator[tuple[int, int]]:
    """Yields the start and end addresses at which this process has mapped the file."""
    name = b" " + os.fsencode(data.resolve())
    for line in _MAPS.read_bytes().splitlines() if _MAPS.exists() else ():
        if line.endswith(name):
            start, end = line.split()[0].split(b"-")
            yield int(start, 16), int(end, 16)
