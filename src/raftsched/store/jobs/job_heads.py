"""Reads and writes the heads of many jobs as arrays, without the rest of their rows.

A job's *head* is the part of its row that firing needs. A *page* is one stored value with the heads of adjacent jobs.
job_table.py has the layout.
"""

from itertools import accumulate, pairwise

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import Ints, Records
from raftsched.store.environment import Reads
from raftsched.store.jobs import job_table
from raftsched.store.jobs.job_table import ENTRY_BYTES, HEAD_BYTES, PAGE_IDS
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
assert ENTRY.itemsize == ENTRY_BYTES
# The same bytes without fields, which NumPy copies much faster.
_OPAQUE = np.dtype((np.void, ENTRY_BYTES))


class _Pages:
    """A copy of the pages of some jobs, as one array of entries."""

    def __init__(self, reads: Reads, jobs: Ints) -> None:
        of_each = jobs & -PAGE_IDS
        first_ids = arrays.distinct(of_each[arrays.run_starts(of_each)] if jobs.size > 1 else of_each)
        self.keys = arrays.as_keys(first_ids)
        pages = [page or b"" for page in reads.get_each(reads.tables.job_heads, self.keys)]
        self.sizes = list(map(len, pages))
        self.joined = bytearray().join(pages)
        self.entries = np.frombuffer(self.joined, ENTRY)
        ids = first_ids.repeat(arrays.ints(self.sizes) // ENTRY_BYTES)
        ids |= self.entries["last_id_byte"]
        # For each job: the position of its entry, and whether it has one.
        self.places = ids.searchsorted(jobs)
        self.has_entry = ids.take(self.places, mode="clip") == jobs if ids.size else np.zeros(len(jobs), np.bool_)


class JobHeads:
    """The heads of distinct, existing jobs. Change `records`, and call `write` before anything else writes a job.

    `heads["profile"]` is a copy of one field of all jobs, as 64-bit integers.
    """

    def __init__(self, writer: Writer, jobs: Ints) -> None:
        pages = _Pages(writer, jobs)
        if False in pages.has_entry.tobytes():
            # Before level 4, a job's head and definition shared one row. No scan migrates such rows: each is split
            # here, when its job next fires.
            job_table.split(writer, arrays.as_keys(np.sort(jobs[~pages.has_entry])))
            pages = _Pages(writer, jobs)
        self._writer, self._pages = writer, pages
        self.ids = jobs
        # Parallel to `ids`.
        self.records: Records = pages.entries.take(pages.places)

    def __len__(self) -> int:
        return len(self.ids)

    def __getitem__(self, field: str) -> Ints:
        found: Ints = self.records[field].astype(np.int64)
        return found

    def write(self) -> None:
        writer, pages, changed = self._writer, self._pages, self.records.tobytes()
        np.frombuffer(pages.joined, _OPAQUE)[pages.places] = np.frombuffer(changed, _OPAQUE)
        # The digest covers the heads instead of their pages, which may be PAGE_IDS times as large.
        writer.note(writer.tables.job_heads, arrays.pack(self.ids) + changed)
        joined = memoryview(pages.joined)
        values = [joined[start:stop].tobytes() for start, stop in pairwise(accumulate(pages.sizes, initial=0))]
        writer.put_many_noted(writer.tables.job_heads, pages.keys, values)


def read(reads: Reads, jobs: Ints) -> Records:
    """Returns the ENTRY of each job, which is all zeros if the job does not exist. It works at every level."""
    pages = _Pages(reads, jobs)
    if False not in pages.has_entry.tobytes():
        return pages.entries.take(pages.places)
    found = np.zeros(len(jobs), ENTRY)
    found[pages.has_entry] = pages.entries.take(pages.places[pages.has_entry])
    job_rows = job_table.get_each(reads, arrays.as_keys(jobs[~pages.has_entry]))
    entries = [(job_row or b"")[:HEAD_BYTES].rjust(ENTRY_BYTES, b"\0") for job_row in job_rows]
    found[~pages.has_entry] = np.frombuffer(b"".join(entries), ENTRY)
    return found


def profiles_of(reads: Reads, jobs: Ints) -> Ints:
    """Returns the profile id of each job, or 0 if the job does not exist."""
    found: Ints = read(reads, jobs)["profile"].astype(np.int64)
    return found
