"""Reads and removes the executions that earlier releases stored outside execution blocks.

    executions: execution -> its row (rows.py)
    execution_columns: (id >> CHUNK_BITS u64) -> the segments of that chunk (columns.py)
    results: execution -> the result that its handler returned, unless that is empty

Invariant: an execution is in at most one of the first two tables.
"""

from collections.abc import Collection, Iterable, Iterator
from heapq import merge
from itertools import groupby

from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints
from raftsched.store.cursors import seek_back
from raftsched.store.environment import Reads
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.files import large_values
from raftsched.store.id_ranges import ranges_in
from raftsched.store.unmigrated import columns
from raftsched.store.unmigrated.columns import CHUNK_BITS, Segment
from raftsched.store.writer import Writer

# The remainder of a segment becomes rows if it has fewer executions, or if their errors average more bytes than this.
FEWEST_IN_COLUMNS = 8
_EXTRA_BYTES_EACH = 256


class UnmigratedReader:
    """Returns executions as rows, in whichever of the two tables they are."""

    def __init__(self, reads: Reads) -> None:
        self._reads = reads
        self._rows = reads.tables.executions
        self._columns = reads.tables.execution_columns

    @property
    def has_any(self) -> bool:
        return self._reads.cursor(self._rows).first() or self._reads.cursor(self._columns).first()

    def get(self, execution_key: bytes) -> bytes | None:
        """Returns an execution's row, or None if it does not exist."""
        if (execution_row := self._reads.get(self._rows, execution_key)) is not None:
            return execution_row
        execution = keys.unpack_id(execution_key)
        chunk = execution >> CHUNK_BITS
        return columns.row_in(_segments(self._reads, [chunk])[chunk], execution)

    def batch(self, ids: Ints) -> ExecutionBatch:
        """Returns those of the executions that exist, in the requested order."""
        asked = arrays.as_keys(ids[ids > 0]) if self.has_any else []
        known = dict(self._reads.get_many(self._rows, asked)) if asked else {}
        if others := {keys.unpack_id(key) for key in asked if key not in known}:
            known.update(self._in_columns(others))
        found = [key for key in asked if key in known]
        return ExecutionBatch.of_rows(found, [known[key] for key in found])

    def _in_columns(self, ids: Iterable[int]) -> Iterator[tuple[bytes, bytes]]:
        wanted = _by_chunk(sorted(ids))
        for chunk, segments in _segments(self._reads, wanted).items():
            for first, count in ranges_in(wanted[chunk]):
                for one in segments:
                    if (start := max(first, one.first)) < (stop := min(first + count, one.end)):
                        yield from one.part(start, stop).items()

    def newest_until(self, execution: int) -> int:
        """Returns the highest existing id that is at most `execution`, or 0 if there is none."""
        cursor = self._reads.cursor(self._rows)
        newest = keys.unpack_id(cursor.key()) if seek_back(cursor, keys.pack_id(execution)) else 0
        cursor = self._reads.cursor(self._columns)
        if seek_back(cursor, keys.pack_id(execution >> CHUNK_BITS)):
            for key, value in cursor.iterprev():
                for one in reversed(columns.unpack(keys.unpack_id(key), value)):
                    if one.first <= execution:
                        return max(newest, min(one.end - 1, execution))
        return newest

    def result(self, execution_key: bytes) -> bytes:
        """Returns a result in the form that execution blocks store. Its encoding is 0, unspecified."""
        found = self._reads.get(self._reads.tables.results, execution_key)
        return b"\0" + found if found else b""

    def result_bytes(self, execution_key: bytes) -> int:
        cursor = large_values.of(self._reads.cursor(self._reads.tables.results))
        return 1 + cursor.size() if cursor.set_key(execution_key) else 0

    def scan(self, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yields (key, row) in order of id, from the key `start` on. Nothing may be written during the scan."""
        rows = self._reads.cursor(self._rows)
        has_rows = rows.set_range(start) if start else rows.first()
        return merge(rows.iternext() if has_rows else (), self._scan_columns(keys.unpack_id(start) if start else 0))

    def _scan_columns(self, start: int) -> Iterator[tuple[bytes, bytes]]:
        cursor = self._reads.cursor(self._columns)
        if not cursor.set_range(keys.pack_id(start >> CHUNK_BITS)):
            return
        for key, value in cursor.iternext():
            for one in columns.unpack(keys.unpack_id(key), value):
                if one.end > start:
                    yield from one.part(max(start, one.first), one.end).items()


def remove(writer: Writer, ids: Ints) -> ExecutionBatch:
    """Removes and returns those of the executions that exist. It leaves their results and the execution index alone.

    The order of the writes, and the choice between rows and columns, are part of the state's digest.
    """
    tables, found = writer.tables, UnmigratedReader(writer).batch(arrays.distinct(ids))
    by_chunk = _by_chunk(found.ids.tolist())
    new_chunks: dict[bytes, bytes] = {}
    new_rows: dict[bytes, bytes] = {}
    in_rows: list[int] = []
    for chunk, segments in _segments(writer, by_chunk).items():
        gone = set(by_chunk[chunk])
        in_rows += sorted(gone.difference(*[one.ids for one in segments]))
        kept = []
        for one in columns.joined(columns.without(segments, gone)):
            if one.count >= FEWEST_IN_COLUMNS and len(one.extra) <= _EXTRA_BYTES_EACH * one.count:
                kept.append(one)
            else:
                new_rows.update(one.items())
        if kept:
            new_chunks[keys.pack_id(chunk)] = columns.pack(kept)
        elif segments:
            writer.delete(tables.execution_columns, keys.pack_id(chunk))
    if new_chunks:
        writer.put_many(tables.execution_columns, [*new_chunks], [*new_chunks.values()])
    if in_rows:
        writer.delete_many(tables.executions, [*map(keys.pack_id, in_rows)])
    if new_rows:
        writer.put_many(tables.executions, [*new_rows], [*new_rows.values()])
    return found


def _by_chunk(ascending_ids: Iterable[int]) -> dict[int, list[int]]:
    return {chunk: [*ids] for chunk, ids in groupby(ascending_ids, lambda execution: execution >> CHUNK_BITS)}


def _segments(reads: Reads, chunks: Collection[int]) -> dict[int, list[Segment]]:
    """Returns the segments of each chunk, in the requested order. A chunk that is not stored has none."""
    stored = dict(reads.get_many(reads.tables.execution_columns, map(keys.pack_id, chunks)))
    return {chunk: columns.unpack(chunk, stored.get(keys.pack_id(chunk), b"")) for chunk in chunks}
