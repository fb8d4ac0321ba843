"""Turns the kernel's readahead off for an LMDB file's memory map, except while a scan reads most of the file.

With readahead, each page fault fetches up to megabytes around the page. In a store that is larger than memory, that
delays a lookup and evicts pages that are in use. Without readahead, a scan waits for the disk once for every page.

LMDB fixes its own setting when it opens a file, and does not reveal the map's address. So this module looks the map
up and calls madvise(2) itself. On a system that does not list maps, readahead stays on.
"""

import ctypes
import mmap
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftsched.common import system

_LIBC = ctypes.CDLL(None, use_errno=True)


class Readahead:
    """The readahead of one mapped file. Any thread may use it, as long as the file stays mapped.

    Invariant: readahead is on, for all threads, exactly while `_scans` is above 0. `_lock` guards both.
    """

    def __init__(self, data: Path, map_bytes: int) -> None:
        self._ranges = list(system.mapped_ranges(data, map_bytes))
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
