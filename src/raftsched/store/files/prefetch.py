"""Asks the kernel for all the pages that a batch of lookups will need, so that the disk reads them concurrently.

Without readahead (readahead.py), each lookup in an uncached page waits for a read of its own. That is the usual case
for the jobs of a midnight, which nothing has touched for a day. Prefetching reads no page that the lookups do not need.
"""

import os
import resource
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import Ints
from raftsched.store.files.pages import UNREADABLE, Pages

# Smaller batches are not worth the fixed cost.
FEWEST_IDS = 64
# Prefetching a page costs about an eighth of waiting for one on a fast disk, and is wasted if the page is cached. So it
# is on only after a batch has made the disk read this much for each page, of which adjacent ids need few.
_COLD_BYTES_PER_PAGE, _IDS_PER_PAGE = 512, 128
_BLOCK_BYTES = 512


class Prefetcher:
    """Prefetches from one LMDB file, on the thread that commits to it. It changes nothing but speed."""

    def __init__(self, data: Path) -> None:
        self._data = data
        # The values of `tables` whose latest batch had to read from the disk.
        self._cold: set[Sequence[str]] = set()

    @contextmanager
    def batch(self, ids: Ints, *tables: str) -> Iterator[None]:
        """Wraps the lookups of these ids. The named tables must have ids as keys."""
        if len(ids) < FEWEST_IDS or not hasattr(os, "posix_fadvise"):
            yield
            return
        before = _read_bytes()
        if tables in self._cold:
            self._prefetch(arrays.as_keys(np.sort(ids)), tables)
        yield
        read_bytes = _read_bytes() - before
        if read_bytes and read_bytes >= _COLD_BYTES_PER_PAGE * len(arrays.distinct(ids // _IDS_PER_PAGE)):
            self._cold.add(tables)
        else:
            self._cold.discard(tables)

    def _prefetch(self, wanted: Sequence[bytes], tables: Sequence[str]) -> None:
        # The lookups do not depend on this advice. They read the same pages, so they report any that is corrupt.
        with suppress(OSError, *UNREADABLE), self._data.open("rb", buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
            pages = Pages(file.fileno())
            # Pages that the open transaction has changed are in memory, so the latest commit has all that matter.
            root = max(pages.roots(), key=lambda one: one.commit)
            for table in tables:
                pages.prefetch(pages.find(root.main_table, table.encode()), wanted)


def _read_bytes() -> int:
    """Returns how much this thread has made the disk read. Systems that count only by process give that number."""
    return resource.getrusage(getattr(resource, "RUSAGE_THREAD", resource.RUSAGE_SELF)).ru_inblock * _BLOCK_BYTES
