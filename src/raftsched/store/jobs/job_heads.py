"""Reads and writes the heads of many jobs as arrays, without the rest of their rows.

A job's *head* is the part of its row that firing needs. It is stored in a *page* with those of adjacent jobs, or for a
while in the log that overrides the pages. job_table.py has the layout.
"""

from collections.abc import Iterable
from itertools import islice
from typing import NamedTuple

import numpy as np

from raftsched.model.errors import StoreCorrupt
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints, Records
from raftsched.store.cursors import rows_beyond
from raftsched.store.environment import Reads, View
from raftsched.store.jobs import head_log, job_table
from raftsched.store.jobs.head_pages import ENTRY, Pages
from raftsched.store.jobs.job_table import ENTRY_BYTES, HEAD_BYTES, PAGE_IDS
from raftsched.store.writer import Writer

# Above every job, and still valid as a signed number after adding one.
_LAST_ID = 1 << 62
# The cost of reading and testing a page, in microseconds; and how many keys a cursor passes in the time of one seek.
_PAGE_COST, _KEYS_PER_SEEK = 2, 64


class JobHeads:
    """The heads of distinct, existing jobs. Change `records`, and call `write` before anything else writes a job.

    `heads["profile"]` is a copy of one field of all jobs, as 64-bit integers.
    """

    def __init__(self, writer: Writer, jobs: Ints) -> None:
        pages = Pages(writer, jobs)
        if False in pages.has_entry.tobytes():
            # Rows that earlier releases wrote may have both the head and the definition. No scan migrates such rows:
            # each is split here, when its job next fires.
            job_table.split(writer, arrays.as_keys(np.sort(jobs[~pages.has_entry])))
            pages = Pages(writer, jobs)
        self._writer, self._pages = writer, pages
        self.ids = jobs
        # Parallel to `ids`.
        self.records: Records = pages.entries.take(pages.places)
        self._is_logged = log.override(jobs, self.records) if (log := job_table.log_of(writer)) else None

    def __len__(self) -> int:
        return len(self.ids)

    def __getitem__(self, field: str) -> Ints:
        found: Ints = self.records[field].astype(np.int64)
        return found

    def write(self) -> None:
        writer, jobs, records, is_logged = self._writer, self.ids, self.records, self._is_logged
        if head_log.is_scattered(writer, jobs.size, len(self._pages.keys)):
            job_table.begin_log(writer).append_many(writer, jobs, records)
        elif is_logged is None or True not in is_logged.tobytes():
            self._pages.write(writer, records)
        else:
            if False in is_logged.tobytes():
                Pages(writer, jobs[~is_logged]).write(writer, records[~is_logged])
            job_table.begin_log(writer).append_many(writer, jobs[is_logged], records[is_logged])


def read(reads: Reads, jobs: Ints) -> Records:
    """Returns the ENTRY of each job, which is all zeros if the job does not exist."""
    pages = Pages(reads, jobs)
    if False not in pages.has_entry.tobytes():
        return _updated(reads, jobs, pages.entries.take(pages.places))
    found = np.zeros(len(jobs), ENTRY)
    found[pages.has_entry] = _updated(reads, jobs[pages.has_entry], pages.entries.take(pages.places[pages.has_entry]))
    found[~pages.has_entry] = _heads_of(job_table.get_each(reads, arrays.as_keys(jobs[~pages.has_entry])))
    return found


def _updated(reads: Reads, jobs: Ints, entries: Records) -> Records:
    """Overrides entries that were copied from pages with those of the log, and returns them."""
    if log := job_table.log_of(reads):
        log.override(jobs, entries)
    return entries


def profiles_of(reads: Reads, jobs: Ints) -> Ints:
    """Returns the profile id of each job, or 0 if the job does not exist."""
    found: Ints = read(reads, jobs)["profile"].astype(np.int64)
    return found


def _heads_of(job_rows: Iterable[bytes | None]) -> Records:
    entries = [(job_row or b"")[:HEAD_BYTES].rjust(ENTRY_BYTES, b"\0") for job_row in job_rows]
    return np.frombuffer(b"".join(entries), ENTRY)


class Stretch(NamedTuple):
    """One or more jobs with no other job between them. `cost` is that of reading them, in roughly microseconds."""

    ids: Ints
    heads: Records
    cost: int


def stretch_beyond(view: View, job: int, count: int, *, backwards: bool = False) -> Stretch | None:
    """Returns the next jobs after this id, or with `backwards` before it, nearest first. None if there is none.

    It costs about as much as the heads of `count` jobs, and returns fewer if they are sparse or stored as whole rows.
    """
    job, cursor = min(job, _LAST_ID), view.cursor(view.tables.job_heads)
    if backwards:
        found = rows_beyond(cursor, keys.pack_id(job), backwards=True)
    else:
        found = cursor.iternext() if cursor.set_range(keys.pack_id(job + 1 & -PAGE_IDS)) else iter(())
    # The first page may have no job beyond `job`.
    pages = [*islice(found, 1 + max(1, count // PAGE_IDS))][:: -1 if backwards else 1]
    cost = _PAGE_COST * len(pages)
    values = [value for _, value in pages]
    heads = np.frombuffer(bytearray().join(values), ENTRY)
    ids = arrays.unpack(b"".join([key for key, _ in pages])).repeat(arrays.lengths(values) // ENTRY_BYTES)
    ids |= heads["last_id_byte"]
    beyond = slice(ids.searchsorted(job)) if backwards else slice(ids.searchsorted(job, "right"), None)
    ids, heads = ids[beyond], heads[beyond]
    if len(ids) and not _has_whole_rows(view, np.append(ids, job) if backwards else np.append(job, ids)):
        heads = _updated(view, ids, heads)
        return Stretch(ids[::-1], heads[::-1], cost) if backwards else Stretch(ids, heads, cost)
    stored = [*islice(job_table.scan_beyond(view, keys.pack_id(job), backwards=backwards), PAGE_IDS + count // 16)]
    ids = arrays.unpack(b"".join([key for key, _ in stored]))
    return Stretch(ids, _heads_of([job_row for _, job_row in stored]), cost + len(ids)) if stored else None


def _has_whole_rows(view: View, ids: Ints) -> bool:
    """Whether any job lies between these ascending ids, of which all but the first and the last are jobs."""
    gaps = (np.diff(ids) > 1).nonzero()[0]
    cursor = view.cursor(view.tables.jobs)
    if len(gaps) <= 1 + len(ids) // _KEYS_PER_SEEK:
        bounds = zip(arrays.as_keys(ids[gaps] + 1), arrays.as_keys(ids[gaps + 1]), strict=True)
        return any(cursor.set_range(first) and cursor.key() < end for first, end in bounds)
    # Counting the rows needs neither their values nor their checksums, once the first is verified.
    counting = view.txn.cursor(view.tables.jobs)
    if not (cursor.set_range(keys.pack_id(ids.item(0) + 1)) and counting.set_key(cursor.key())):
        raise StoreCorrupt("there are more heads of jobs than definitions")
    following = next(islice(counting.iternext(values=False), len(ids) - 2, None), None)
    return following is not None and following < keys.pack_id(ids.item(-1))
