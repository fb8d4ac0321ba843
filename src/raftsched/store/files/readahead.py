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
from contextlib import contextmanager
from pathlib import Path

_LIBC = ctypes.CDLL(None, use_errno=True)
_MAPS = Path("/proc/self/maps")


class Readahead:
    """The readahead of one mapped file. Any thread may use it, as long as the file stays mapped.

    Invariant: readahead is on, for all threads, exactly while `_scans` is above 0. `_lock` guards both.
    """

    def __init__(self, data: Path, map_bytes: int) -> None:
        self._ranges = list(_mapped_ranges(data, map_bytes))
        self._lock = threading.Lock()
        self._scans = 0
        self._add(0)

    @contextmanager
    def scanning(self) -> Iterator[None]:
        """Turns readahead on for the block."""
        self._add(1)
        try:
            yield
        finally:
            self._add(-1)

    def _add(self, scans: int) -> None:
        with self._lock:
            self._scans += scans
            advice = mmap.MADV_NORMAL if self._scans > 0 else mmap.MADV_RANDOM
            for start, end in self._ranges:
                # The result is ignored, as LMDB does: a kernel that refuses the advice still reads correctly.
                _LIBC.madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), advice)


def _mapped_ranges(data: Path, map_bytes: int) -> Iterator[tuple[int, int]]:
    """Yields the start and end addresses at which this process has mapped the file.

    Stops once they cover `map_bytes`: the kernel is slow to list the libraries, which usually come later.
    """
    if not _MAPS.exists():
        return
    name = b" " + os.fsencode(data.resolve()) + b"\n"
    with _MAPS.open("rb", buffering=mmap.PAGESIZE) as lines:
        for line in lines:
            if line.endswith(name):
                start, end = (int(address, 16) for address in line.split()[0].split(b"-"))
                yield start, end
                map_bytes -= end - start
                if map_bytes <= 0:
                    return
