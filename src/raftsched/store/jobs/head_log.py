"""Writes the heads of scattered jobs behind: first to a log, and later to their pages, in order of id.

    head_log: row's number u64 -> the merge's position at the row's last write, and up to ROW_ENTRIES entries
        An entry is a job's id u64 and its head. All rows but the last are full, and a full row never changes.
    meta: META_HEAD_LOG -> the numbers u64 of the first row and of the row being filled, steps u64, the merge's position
    position: lap u64, next job u64

The jobs that are due together in a large store hardly share a page, so each head would cost a write of 4 KiB. Instead,
a *merge* goes round and round the logged jobs, and copies their newest heads into the pages. Each appended entry and
each deleted job is a *step* of it, and a lap takes one step for every JOBS_PER_STEP stored jobs. So a page is written
once for about ten changes, and the log has the entries of one lap and of up to two runs (head_index.py) more, however
long a burst lasts. No command or timer is needed, and replicas agree on every row.

Invariant: a job's head is its newest entry here, or else the one in its page. So once a job has an entry, every write
of its head must come here. A row is deleted only when the merge has gone a whole lap since its last write. The entries
of a deleted job stay until then, and mean nothing, since no id is used twice.

Only job_table.py and job_heads.py use this module.
"""

import math
import struct
from collections.abc import Iterator
from contextlib import nullcontext
from weakref import WeakValueDictionary

import numpy as np

from raftsched.model import levels
from raftsched.model.errors import StoreCorrupt
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.environment import Reader, level_of
from raftsched.store.jobs.head_index import Heads, Index, Run
from raftsched.store.jobs.head_pages import OPAQUE_ENTRY, Pages
from raftsched.store.meta.meta_keys import META_HEAD_LOG
from raftsched.store.rows import JOB_HEAD_BYTES
from raftsched.store.writer import Writer

# These numbers decide which rows are stored, so a change needs a new level.
# A smaller store begins no log: its commits find several changes in each page, or else it writes little.
FEWEST_JOBS = 1 << 20
# A batch goes straight to its pages if they are few, as those of new jobs are, or if it has this many jobs in each.
FEWEST_PAGES, DENSE_JOBS_PER_PAGE = 3, 2
# A lower number would save writes, and cost memory: an entry takes 41 bytes there.
JOBS_PER_STEP = 12
# The merge advances by this many steps at once, which share the fixed cost of a slice.
STEPS_PER_MERGE = 2_048
# Two rows fill an LMDB page.
ROW_ENTRIES = 54
# The log is deleted a run (head_index.py) at a time. Building the largest takes about 30 ms.
MOST_RUN_ROWS = 8_192

_STATE = struct.Struct(">QQQ16s")
_POSITION_BYTES = 16
_LAP = 1 << 64
_ENTRY = struct.Struct(f"{keys.ID_BYTES}s{JOB_HEAD_BYTES}s")
# An entry ends with the bytes of a page's entry, so the two fields overlap.
_FIELDS = np.dtype(
    {"names": ["job", "entry"], "formats": [arrays.STORED_INT, OPAQUE_ENTRY], "offsets": [0, keys.ID_BYTES - 1]}
)
# Up to this many jobs are looked up faster one by one.
_FEW_JOBS = 24


def is_scattered(writer: Writer, jobs: int, pages: int) -> bool:
    """Whether the heads of so many jobs, which lie in so many pages, are cheaper to write through the log."""
    return (
        pages >= FEWEST_PAGES
        and jobs < DENSE_JOBS_PER_PAGE * pages
        and writer.entries(writer.tables.jobs) >= FEWEST_JOBS
        and level_of(writer) >= levels.LOGGED_HEADS
    )


class HeadLog:
    """The log as of one commit, or of the write transaction. Only the latter's changes, and on its own thread."""

    def __init__(self, reader: Reader) -> None:
        stored = reader.get(reader.tables.meta, META_HEAD_LOG) or bytes(_STATE.size)
        self._first_row, self._last_row, self._steps, position = _STATE.unpack(stored)
        self._position = int.from_bytes(position)
        # The runs that any commit's log still uses, by their rows. No row's number is used twice.
        self._known: WeakValueDictionary[range, Run] = reader.lasting.setdefault(Run, WeakValueDictionary())
        self._index_full_rows(reader)
        # Never read: it only keeps the runs of the latest commit in `_known`.
        self._committed = self._full
        self._begin_tail((reader.get(reader.tables.head_log, keys.pack_id(self._last_row)) or b"")[_POSITION_BYTES:])

    def _index_full_rows(self, reader: Reader) -> None:
        self._full = Index([self._run(reader, numbers) for numbers in self._rows_of_runs()])

    def _begin_tail(self, entries: bytes) -> None:
        """The *tail* is the row being filled."""
        self._tail = entries
        self._tail_heads: dict[bytes, bytes] = dict(_ENTRY.iter_unpack(entries))
        self._whole: Index | None = None

    def _rows_of_runs(self) -> Iterator[range]:
        """Splits the full rows into aligned powers of two, so that the logs of different commits have the same runs."""
        start = self._first_row
        while (left := self._last_row - start) > 0:
            size = math.gcd(start, MOST_RUN_ROWS, 1 << left.bit_length() - 1)
            yield range(start, start := start + size)

    def _run(self, reader: Reader, numbers: range) -> Run:
        """Returns the run of these rows. A new one is made of the smaller runs that it replaces, and the other rows."""
        if (run := self._known.get(numbers)) is None:
            parts, start, size = [], numbers.start, len(numbers)
            while size := size // 2:
                if (smaller := self._known.get(range(start, start + size))) is not None:
                    parts.append(smaller.heads)
                    start += size
            entries = b"".join([row[_POSITION_BYTES:] for row in _read_rows(reader, range(start, numbers.stop))])
            run = self._known[numbers] = Run([*parts, _unpack(entries)])
        return run

    @property
    def _index(self) -> Index:
        """The index of all rows. The tail is sorted only here, since single writes and reads may alternate."""
        if self._whole is None:
            self._whole = Index([*self._full.runs, Run([_unpack(self._tail)])]) if self._tail else self._full
        return self._whole

    @property
    def is_empty(self) -> bool:
        return not (self._tail or self._full.runs)

    def get(self, packed_job: bytes) -> bytes | None:
        """Returns the job's head, if it has an entry."""
        if head := self._tail_heads.get(packed_job):
            return head
        entry = self._full.get(int.from_bytes(packed_job))
        return entry[1:] if entry else None

    def override(self, jobs: Ints, entries: Records) -> Mask:
        """Updates entries that were copied from these jobs' pages. Returns which jobs are logged."""
        if jobs.size > _FEW_JOBS:
            return self._index.override(jobs, entries)
        is_logged = np.zeros(jobs.size, np.bool_)
        for at, packed_job in enumerate(arrays.as_keys(jobs)):
            if head := self.get(packed_job):
                is_logged[at], entries.view(OPAQUE_ENTRY)[at] = True, packed_job[-1:] + head
        return is_logged

    def override_rows(self, job_rows: list[tuple[bytes, bytes]]) -> None:
        """Like `override`, for a list of (key, row)."""
        entries = np.empty(len(job_rows), OPAQUE_ENTRY)
        jobs = arrays.unpack(b"".join([packed_job for packed_job, _ in job_rows]))
        logged = self.override(jobs, entries).nonzero()[0]
        for at, entry in zip(logged.tolist(), entries[logged].tolist(), strict=True):
            packed_job, job_row = job_rows[at]
            job_rows[at] = packed_job, entry[1:] + job_row[JOB_HEAD_BYTES:]

    def append_many(self, writer: Writer, jobs: Ints, entries: Records) -> None:
        """Like `append`, for entries of pages."""
        packed = np.empty(jobs.size, _FIELDS)
        packed["job"], packed["entry"] = jobs, entries.view(OPAQUE_ENTRY)
        self.append(writer, packed.view((np.void, _ENTRY.size)).tobytes())

    def append(self, writer: Writer, entries: bytes) -> None:
        """Stores one or more entries. It may write any page, so copies of pages are outdated afterwards."""
        count, size, joined = len(entries) // _ENTRY.size, ROW_ENTRIES * _ENTRY.size, self._tail + entries
        position, written_rows = self._position.to_bytes(_POSITION_BYTES), writer.written_rows
        values = [position + joined[start : start + size] for start in range(0, len(joined), size)]
        row_keys = [*map(keys.pack_id, range(self._last_row, self._last_row + len(values)))]
        writer.put_each(writer.tables.head_log, row_keys, values)
        if filled := len(joined) // size:
            self._last_row += filled
            self._index_full_rows(writer)
            self._begin_tail(joined[filled * size :])
        else:
            self._tail, self._whole = joined, None
            self._tail_heads.update(_ENTRY.iter_unpack(entries))
        self.step(writer, count)
        # Commands limit their work by this count, so each job counts as a row, as it does in its page.
        writer.written_rows = written_rows + count

    def step(self, writer: Writer, steps: int) -> None:
        """Advances the merge. It may write any page."""
        written_rows, jobs = writer.written_rows, writer.entries(writer.tables.jobs)
        self._steps += steps
        if self._steps >= STEPS_PER_MERGE or not jobs:
            self._merge_slice(writer, jobs)
            self._delete_merged_rows(writer)
            self._steps = 0
        state = _STATE.pack(self._first_row, self._last_row, self._steps, self._position.to_bytes(_POSITION_BYTES))
        writer.put(writer.tables.meta, META_HEAD_LOG, state)
        writer.defer(self._keep_runs_for_views)
        writer.written_rows = written_rows

    def _keep_runs_for_views(self) -> None:
        """Until the next commit, views need this commit's runs, even if the writer has replaced them."""
        self._committed = self._full

    def _merge_slice(self, writer: Writer, jobs: int) -> None:
        index, (lap, next_job) = self._index, divmod(self._position, _LAP)
        entries = sum(run.heads.jobs.size for run in index.runs)
        if jobs < FEWEST_JOBS:
            # The store has shrunk. Its busy jobs would never leave the log, unless a whole lap takes no time.
            heads, _ = index.starting_at(0, entries)
            self._position += _LAP
        else:
            heads, has_more = index.starting_at(next_job, -(-entries * self._steps * JOBS_PER_STEP // jobs))
            self._position = lap * _LAP + (heads.jobs.item(-1) + 1 if has_more else _LAP)
        _write_pages(writer, heads)

    def _delete_merged_rows(self, writer: Writer) -> None:
        end, parts = self._first_row, [*self._rows_of_runs()]
        if self._tail:
            parts.append(range(self._last_row, self._last_row + 1))
        for numbers in parts:
            [row] = _read_rows(writer, numbers[-1:])
            if int.from_bytes(row[:_POSITION_BYTES]) + _LAP > self._position:
                break
            end = numbers.stop
        if end > self._first_row:
            merged = np.arange(self._first_row, end, dtype=np.int64)
            with writer.prefetching(writer.tables.head_log, merged):
                writer.delete_adjacent(writer.tables.head_log, arrays.as_keys(merged))
            self._begin_tail(self._tail if end <= self._last_row else b"")
            self._first_row, self._last_row = end, max(end, self._last_row)
            self._index_full_rows(writer)


def _write_pages(writer: Writer, heads: Heads) -> None:
    """Writes the heads of those jobs that still exist into their pages."""
    if heads.jobs.size:
        with writer.prefetching(writer.tables.job_heads, heads.jobs):
            pages = Pages(writer, heads.jobs)
        if False in (exists := pages.has_entry).tobytes():
            _write_pages(writer, Heads(heads.jobs[exists], heads.entries[exists]))
        else:
            pages.write(writer, heads.entries)


def _read_rows(reader: Reader, numbers: range) -> list[bytes]:
    wanted = np.arange(numbers.start, numbers.stop, dtype=np.int64)
    # A starting node reads the whole log, whose rows lie all over the file.
    with reader.prefetching(reader.tables.head_log, wanted) if isinstance(reader, Writer) else nullcontext():
        found = [row for key in arrays.as_keys(wanted) if (row := reader.get(reader.tables.head_log, key))]
    if len(found) != len(numbers):
        raise StoreCorrupt(f"the log of the jobs' heads lacks {len(numbers) - len(found)} rows")
    return found


def _unpack(entries: bytes) -> Heads:
    fields = np.frombuffer(entries, _FIELDS)
    return Heads(fields["job"].astype(np.int64), fields["entry"])
