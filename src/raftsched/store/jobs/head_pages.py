"""Copies the heads of many jobs between their pages and an array. job_table.py has the layout of a page.

The log of heads (head_log.py) overrides the pages, so other code uses job_heads.py.
"""

from itertools import accumulate, pairwise

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.environment import Reads
from raftsched.store.keys import JOB_PAGE_IDS
from raftsched.store.rows import JOB_HEAD_BYTES
from raftsched.store.writer import Writer

# An entry of a page. rows.py explains the fields of the head.
ENTRY = np.dtype(
    [
        ("last_id_byte", "u1"),
        ("state", "u1"),
        ("last_execution", ">i8"),
        ("scheduled_for_ms", ">i8"),
        ("payload_bytes", ">u4"),
        ("profile", ">u4"),
        ("schedule", ">u4"),
    ]
)
assert ENTRY.itemsize == 1 + JOB_HEAD_BYTES
# The same bytes without fields, which NumPy copies much faster.
OPAQUE_ENTRY = np.dtype((np.void, ENTRY.itemsize))


class Pages:
    """A copy of the pages of some jobs, as one array of entries."""

    def __init__(self, reads: Reads, jobs: Ints) -> None:
        of_each = jobs & -JOB_PAGE_IDS
        first_ids = arrays.distinct(of_each[arrays.run_starts(of_each)] if jobs.size > 1 else of_each)
        self.keys = arrays.as_keys(first_ids)
        pages = [page or b"" for page in reads.get_each(reads.tables.job_heads, self.keys)]
        self._jobs, self._sizes = jobs, list(map(len, pages))
        self._joined = bytearray().join(pages)
        self.entries = np.frombuffer(self._joined, ENTRY)
        ids = first_ids.repeat(arrays.ints(self._sizes) // ENTRY.itemsize)
        ids |= self.entries["last_id_byte"]
        # For each job: the position of its entry, and whether it has one.
        self.places = ids.searchsorted(jobs)
        self.has_entry: Mask = ids.take(self.places, mode="clip") == jobs if ids.size else np.zeros(len(jobs), np.bool_)

    def write(self, writer: Writer, entries: Records) -> None:
        """Replaces the entry of each job, which must have one."""
        changed = entries.tobytes()
        np.frombuffer(self._joined, OPAQUE_ENTRY)[self.places] = np.frombuffer(changed, OPAQUE_ENTRY)
        # The digest covers the heads instead of their pages, which may be JOB_PAGE_IDS times as large.
        writer.note(writer.tables.job_heads, arrays.pack(self._jobs) + changed)
        joined = memoryview(self._joined)
        values = [joined[start:stop].tobytes() for start, stop in pairwise(accumulate(self._sizes, initial=0))]
        writer.put_many_noted(writer.tables.job_heads, self.keys, values)
