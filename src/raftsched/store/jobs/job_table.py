"""Reads and writes the rows of jobs, each of which may be stored in two parts.

    jobs: job -> the *definition*: the row from created_ms on. Or the whole row, as earlier releases wrote it.
    job_heads: (job rounded down to a multiple of PAGE_IDS) -> a *page*: an entry for each job, in order of id.
        An entry is the last byte of the job's id, and then its *head*: the row up to and including the schedule.

The head is all that Fire needs (job_heads.py). Due jobs often lie far apart, and the narrower their rows are, the more
of them share a dirty LMDB page. In a large store even those are too few, so the newest heads of scattered jobs lie in a
log (head_log.py), which overrides the pages. Other code sees whole rows, through this module.

Invariants: a job has an entry exactly if `jobs` has only its definition, and no page is empty. A definition begins with
a zero byte, as every time does, whereas a whole row begins with a state, which is never zero.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, groupby, islice, pairwise
from typing import TYPE_CHECKING

from raftsched.model.errors import ImpossibleState, StoreCorrupt
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import rows_beyond
from raftsched.store.environment import Reader, Reads, View
from raftsched.store.meta.meta_keys import META_HEAD_LOG
from raftsched.store.writer import Writer

if TYPE_CHECKING:
    from raftsched.store.jobs.head_log import HeadLog

PAGE_IDS, HEAD_BYTES = keys.JOB_PAGE_IDS, rows.JOB_HEAD_BYTES
ENTRY_BYTES = 1 + HEAD_BYTES

_Row = tuple[bytes, bytes]
_BLANK_HEAD = bytes(HEAD_BYTES)
_ROUNDED_DOWN = [bytes((last - last % PAGE_IDS,)) for last in range(256)]
# By a page's length: the format that splits it into heads.
_HEADS = {count * ENTRY_BYTES: struct.Struct(f"x{HEAD_BYTES}s" * count) for count in range(PAGE_IDS + 1)}
# A scan looks up more and more jobs in the log at once, up to this many.
_MOST_SCANNED_AHEAD = 1_024


class _Log:
    """Its key in `Reader.shared`, whose value is None until the store has begun a log."""


def log_of(reader: Reader) -> HeadLog | None:
    """Returns the log of heads, unless it is empty. A node's first call reads all of it."""
    try:
        log: HeadLog | None = reader.shared[_Log]
    except KeyError:
        log = reader.shared[_Log] = _read_log(reader) if reader.get(reader.tables.meta, META_HEAD_LOG) else None
    return None if log is None or log.is_empty else log


def begin_log(writer: Writer) -> HeadLog:
    """Returns the log of heads, to append to it."""
    log: HeadLog = writer.shared.get(_Log) or _read_log(writer)
    writer.shared[_Log] = log
    return log


def _read_log(reader: Reader) -> HeadLog:
    # Imported here, because commands that read only the layouts of rows must load without NumPy.
    from raftsched.store.jobs.head_log import HeadLog

    return HeadLog(reader)


def get(reader: Reader, packed_job: bytes) -> bytes | None:
    stored = reader.get(reader.tables.jobs, packed_job)
    if stored is None or stored[0]:
        return stored
    if (log := log_of(reader)) and (head := log.get(packed_job)):
        return head + stored
    page = reader.get(reader.tables.job_heads, _page_key(packed_job)) or b""
    start = _head_start(page, packed_job)
    return page[start : start + HEAD_BYTES] + stored


def get_definition(reader: Reader, packed_job: bytes) -> bytes | None:
    """Like `get` with one lookup, for callers that need only the name or labels. The row's head may be all zeros."""
    stored = reader.get(reader.tables.jobs, packed_job)
    return stored if stored is None or stored[0] else _BLANK_HEAD + stored


def get_definitions(reads: Reads, packed_jobs: Iterable[bytes]) -> dict[bytes, bytes]:
    """Like `get_definition`, for those of the jobs that exist."""
    found = reads.get_many(reads.tables.jobs, packed_jobs)
    return {packed_job: stored if stored[0] else _BLANK_HEAD + stored for packed_job, stored in found}


def get_stored(view: View, packed_jobs: Sequence[bytes]) -> list[bytes]:
    """Returns each job's definition or whole row, for a search in the bytes of names and labels; b"" for no job."""
    return [stored or b"" for stored in view.get_each(view.tables.jobs, packed_jobs)]


def get_many(reads: Reads, packed_jobs: Iterable[bytes]) -> list[_Row]:
    """Returns (key, row) for the jobs that exist, in the requested order."""
    found = reads.get_many(reads.tables.jobs, packed_jobs)
    page_key = page = b""
    for at, (packed_job, stored) in enumerate(found):
        if not stored[0]:
            if (wanted := _page_key(packed_job)) != page_key:
                page_key, page = wanted, reads.get(reads.tables.job_heads, wanted) or b""
            start = _head_start(page, packed_job)
            found[at] = packed_job, page[start : start + HEAD_BYTES] + stored
    if log := log_of(reads):
        log.override_rows(found)
    return found


def get_each(reads: Reads, packed_jobs: Sequence[bytes]) -> list[bytes | None]:
    """Returns the row of each job, with None for a missing job."""
    return list(map(dict(get_many(reads, packed_jobs)).get, packed_jobs))


def get_existing(reader: Reader, packed_job: bytes) -> bytes:
    """Raises ImpossibleState if the job does not exist."""
    if (job_row := get(reader, packed_job)) is None:
        raise ImpossibleState(f"job {keys.unpack_id(packed_job)} is missing, although other rows refer to it")
    return job_row


def get_all(reads: Reads, packed_jobs: Sequence[bytes]) -> list[bytes]:
    """Returns the row of each job. Raises ImpossibleState if a job does not exist."""
    found = get_many(reads, packed_jobs)
    if len(found) != len(packed_jobs):
        raise ImpossibleState(f"{len(packed_jobs) - len(found)} jobs are missing that other rows refer to")
    return [job_row for _, job_row in found]


def count(reader: View | Writer) -> int:
    return reader.entries(reader.tables.jobs)


def scan(reads: Reads, first: bytes = b"") -> Iterator[_Row]:
    """Yields (key, row) in order of id, from the key `first` on. No job may be written while the scan is in use."""
    cursor = reads.cursor(reads.tables.jobs)
    return _updated(reads, _joined(reads, cursor.iternext() if cursor.set_range(first) else (), backwards=False))


def scan_beyond(reads: Reads, packed_job: bytes, *, backwards: bool = False) -> Iterator[_Row]:
    """Like `scan`, for the jobs after this key, or with `backwards` those before it, nearest first."""
    found = rows_beyond(reads.cursor(reads.tables.jobs), packed_job, backwards=backwards)
    return _updated(reads, _joined(reads, found, backwards=backwards))


def _updated(reads: Reads, found: Iterator[_Row]) -> Iterator[_Row]:
    """Overrides the heads from pages with those of the log."""

    def in_growing_parts(log: HeadLog) -> Iterator[_Row]:
        count = 1
        while part := [*islice(found, count)]:
            log.override_rows(part)
            yield from part
            count = min(4 * count, _MOST_SCANNED_AHEAD)

    return in_growing_parts(log) if (log := log_of(reads)) else found


def _joined(reads: Reads, adjacent: Iterable[_Row], *, backwards: bool) -> Iterator[_Row]:
    """Joins adjacent rows of `jobs` with their heads. Both tables have the same order, so one seek suffices."""
    heads = None
    for packed_job, stored in adjacent:
        if stored[0]:
            yield packed_job, stored
        else:
            heads = heads or chain.from_iterable(_heads_from(reads, packed_job, backwards=backwards))
            yield packed_job, next(heads) + stored


def _heads_from(reads: Reads, packed_job: bytes, *, backwards: bool) -> Iterator[Sequence[bytes]]:
    cursor, step = reads.cursor(reads.tables.job_heads), -1 if backwards else 1
    first: int | None = _head_start(cursor.get(_page_key(packed_job)) or b"", packed_job) // ENTRY_BYTES
    for page in cursor.iterprev(keys=False) if backwards else cursor.iternext(keys=False):
        yield _HEADS[len(page)].unpack(page)[first::step]
        first = None
    raise StoreCorrupt("there are more definitions of jobs than heads")


def append(writer: Writer, packed_jobs: Sequence[bytes], job_rows: Sequence[bytes]) -> None:
    """Stores one or more new jobs, whose ids must be consecutive and above all others."""
    tables = writer.tables
    writer.put_many(tables.jobs, packed_jobs, [job_row[HEAD_BYTES:] for job_row in job_rows], append=True)
    entries = bytearray(b"\0" + b"\0".join([job_row[:HEAD_BYTES] for job_row in job_rows]))
    entries[::ENTRY_BYTES] = b"".join(packed_jobs)[keys.ID_BYTES - 1 :: keys.ID_BYTES]
    count = len(packed_jobs)
    starts = 0, *range(PAGE_IDS - packed_jobs[0][-1] % PAGE_IDS, count, PAGE_IDS)
    page_keys = [*map(_page_key, map(packed_jobs.__getitem__, starts))]
    pages = [bytes(entries[start * ENTRY_BYTES : stop * ENTRY_BYTES]) for start, stop in pairwise((*starts, count))]
    if begun := writer.get(tables.job_heads, page_keys[0]):
        writer.put(tables.job_heads, page_keys.pop(0), begun + pages.pop(0))
    if pages:
        writer.put_many(tables.job_heads, page_keys, pages, append=True)


def put(writer: Writer, packed_job: bytes, job_row: bytes) -> None:
    """Replaces the row of an existing job."""
    stored = writer.get(writer.tables.jobs, packed_job)
    if stored is None or stored[0]:
        writer.put(writer.tables.jobs, packed_job, job_row)
        return
    if stored != job_row[HEAD_BYTES:]:
        writer.put(writer.tables.jobs, packed_job, job_row[HEAD_BYTES:])
    if (log := log_of(writer)) and log.get(packed_job):
        log.append(writer, packed_job + job_row[:HEAD_BYTES])
    else:
        _put_in_page(writer, _page_key(packed_job), [(packed_job, job_row)])


def put_heads(writer: Writer, packed_jobs: Sequence[bytes], job_rows: Sequence[bytes]) -> None:
    """Replaces the rows of existing jobs whose definitions have not changed."""
    log, in_pages, entries = log_of(writer), [], []
    for packed_job, job_row in zip(packed_jobs, job_rows, strict=True):
        if log and log.get(packed_job):
            entries.append(packed_job + job_row[:HEAD_BYTES])
        else:
            in_pages.append((packed_job, job_row))
    for page_key, jobs in groupby(in_pages, lambda job: _page_key(job[0])):
        _put_in_page(writer, page_key, jobs)
    if log and entries:
        log.append(writer, b"".join(entries))


def _put_in_page(writer: Writer, page_key: bytes, jobs: Iterable[_Row]) -> None:
    table = writer.tables.job_heads
    page, changes = bytearray(writer.get(table, page_key) or b""), []
    last_bytes = page[::ENTRY_BYTES]
    for packed_job, job_row in jobs:
        if (at := last_bytes.find(packed_job[-1])) < 0:
            writer.put(writer.tables.jobs, packed_job, job_row)
        else:
            page[at * ENTRY_BYTES + 1 : (at + 1) * ENTRY_BYTES] = head = job_row[:HEAD_BYTES]
            changes.append(packed_job + head)
    if changes:
        writer.note(table, b"".join(changes))
        writer.put_noted(table, page_key, bytes(page))
        # Commands limit their work by this count, so each job counts as a row.
        writer.written_rows += len(changes) - 1


def split(writer: Writer, packed_jobs: Sequence[bytes]) -> None:
    """Moves the heads of jobs that are stored as whole rows into pages. The keys must ascend."""
    tables = writer.tables
    job_rows = get_all(writer, packed_jobs)
    writer.put_many(tables.jobs, packed_jobs, [job_row[HEAD_BYTES:] for job_row in job_rows])
    for page_key, jobs in groupby(zip(packed_jobs, job_rows, strict=True), lambda job: _page_key(job[0])):
        entries = _entries(writer.get(tables.job_heads, page_key) or b"")
        entries += [packed_job[-1:] + job_row[:HEAD_BYTES] for packed_job, job_row in jobs]
        writer.put(tables.job_heads, page_key, b"".join(sorted(entries)))


def delete(writer: Writer, packed_jobs: Sequence[bytes]) -> None:
    """Deletes existing jobs. The keys must ascend."""
    tables = writer.tables
    for adjacent in _adjacent_runs(writer, packed_jobs):
        writer.delete_adjacent(tables.jobs, adjacent)
    for page_key, its_keys in groupby(packed_jobs, _page_key):
        page, gone = writer.get(tables.job_heads, page_key) or b"", {packed_job[-1] for packed_job in its_keys}
        if gone.issuperset(page[::ENTRY_BYTES]):
            writer.delete(tables.job_heads, page_key)
        else:
            writer.put(tables.job_heads, page_key, b"".join([one for one in _entries(page) if one[0] not in gone]))
    if log := log_of(writer):
        log.step(writer, len(packed_jobs))


def _adjacent_runs(writer: Writer, packed_jobs: Sequence[bytes]) -> list[list[bytes]]:
    """Splits ascending keys wherever another job lies between two of them."""
    if packed_jobs and keys.unpack_id(packed_jobs[-1]) - keys.unpack_id(packed_jobs[0]) < len(packed_jobs):
        return [list(packed_jobs)]
    runs: list[list[bytes]] = []
    cursor, following = writer.cursor(writer.tables.jobs), b""
    for packed_job in packed_jobs:
        if packed_job == following:
            runs[-1].append(packed_job)
        else:
            runs.append([packed_job])
            cursor.set_key(packed_job)
        following = cursor.key() if cursor.next() else b""
    return runs


def _page_key(packed_job: bytes) -> bytes:
    return packed_job[:-1] + _ROUNDED_DOWN[packed_job[-1]]


def _entries(page: bytes) -> list[bytes]:
    return id_columns.split(page, ENTRY_BYTES)


def _head_start(page: bytes, packed_job: bytes) -> int:
    if (at := page[::ENTRY_BYTES].find(packed_job[-1])) < 0:
        raise StoreCorrupt(f"job {keys.unpack_id(packed_job)} has a definition but no head")
    return at * ENTRY_BYTES + 1
