"""Reads and writes the executions of levels 1 to 3, and hides whether each is stored as a row or in columns.

Long runs of consecutive executions in one state are stored as *segments* of columns, in *chunks* of 64 ids
(columns.py). The others are stored as separate rows, so that changing one does not rewrite many. No other module reads
or writes these two tables.

Invariant: each execution is in exactly one of the two tables.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from heapq import merge
from itertools import groupby, pairwise
from typing import cast

from raftsched.model.errors import ImpossibleState
from raftsched.store import arrays, id_columns, keys
from raftsched.store.arrays import Ints
from raftsched.store.cursors import seek_back
from raftsched.store.environment import Reads
from raftsched.store.executions import index as execution_index
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.files import large_values
from raftsched.store.id_ranges import ranges_in
from raftsched.store.rows import EXECUTION_STATUS
from raftsched.store.unmigrated import columns, groups
from raftsched.store.unmigrated.columns import CHUNK_BITS, Segment
from raftsched.store.unmigrated.groups import Group, RowGroup
from raftsched.store.unmigrated.id_runs import adjoining, stretches
from raftsched.store.unmigrated.index_buffer import GroupIndexBuffer
from raftsched.store.writer import Writer

# A shorter run of consecutive executions in one state is stored as rows.
FEWEST_IN_COLUMNS = 8
# A segment whose errors average more bytes than this for each execution is stored as rows too. In columns, a change to
# one execution would rewrite its whole chunk with all those errors.
EXTRA_BYTES_EACH = 256
# The most decoded chunks that the writing thread caches, about 40 MB. A cache that grows beyond this is cleared.
CACHED_CHUNKS = 2_048
# The most chunks whose segments one lease converts into rows (see `GroupWriter.gather`), which takes about 10 ms.
MOST_CONVERTED_CHUNKS = 100

# (first id, count)
IdRange = tuple[int, int]
# (first id, the id after the last)
Range = tuple[int, int]


class GroupReader:
    """Reads executions as rows or as segments. A parameter named `number` is an execution's 8-byte key."""

    def __init__(self, reads: Reads) -> None:
        self._reads = reads
        self._rows = reads.tables.executions
        self._columns = reads.tables.execution_columns

    def get(self, number: bytes) -> bytes | None:
        """Returns an execution's row, or None if it does not exist."""
        row = self._reads.get(self._rows, number)
        if row is not None:
            return row
        wanted = keys.unpack_id(number)
        chunk = wanted >> CHUNK_BITS
        for one in self._chunks([chunk])[chunk]:
            if one.first <= wanted < one.end:
                return one.part(wanted, wanted + 1).rows()[0]
        return None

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

    def get_many(self, numbers: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        """Returns (key, row) for the executions that exist, in the requested order."""
        asked = list(numbers)
        found = self._reads.get_many(self._rows, asked)
        if len(found) == len(asked):
            return found
        known = dict(found)
        others = sorted({keys.unpack_id(number) for number in asked if number not in known})
        together, _ = self._in_columns([(first, first + count) for first, count in ranges_in(others)])
        for one in together:
            known.update(one.items())
        return [(number, row) for number in asked if (row := known.get(number)) is not None]

    @property
    def has_any(self) -> bool:
        return self._reads.cursor(self._rows).first() or self._reads.cursor(self._columns).first()

    def batch(self, ids: Ints) -> ExecutionBatch:
        """Returns those of the executions that exist."""
        found = self.get_many(arrays.as_keys(ids[ids > 0])) if self.has_any else []
        return ExecutionBatch.of_rows([key for key, _ in found], [row for _, row in found])

    def result(self, number: bytes) -> bytes:
        """Returns a result in the form that blocks store. Its encoding is 0, unspecified."""
        found = self._reads.get(self._reads.tables.results, number)
        return b"\0" + found if found else b""

    def result_bytes(self, number: bytes) -> int:
        cursor = large_values.of(self._reads.cursor(self._reads.tables.results))
        return 1 + cursor.size() if cursor.set_key(number) else 0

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

    def segments(self, id_ranges: Sequence[IdRange]) -> list[Segment]:
        """Like `find`, but raises ImpossibleState if an execution does not exist."""
        found = self.find(id_ranges)
        missing = sum(count for _, count in id_ranges) - groups.count(found)
        if missing:
            raise ImpossibleState(f"{missing} executions are missing that others refer to")
        return found

    def find(self, id_ranges: Sequence[IdRange]) -> list[Segment]:
        """Returns the existing executions of these ranges as segments, in the requested order."""
        wanted = [(first, first + count) for first, count in id_ranges if count]
        found, gaps = self._in_columns(wanted)
        alone = [columns.of_row(int.from_bytes(key), row) for key, row in self._find_rows(gaps)] if gaps else []
        if not alone:
            return found
        found = sorted([*found, *alone], key=columns.first)
        if any(one[1] > other[0] for one, other in pairwise(sorted(wanted))):
            return [one for part in id_ranges for one in self.find([part])]
        firsts = [one.first for one in found]
        return [one for first, end in wanted for one in found[bisect_left(firsts, first) : bisect_left(firsts, end)]]

    def _in_columns(self, ranges: Sequence[Range]) -> tuple[list[Segment], list[Range]]:
        """Returns the parts of these ranges that are stored as columns, and the other ranges, both in order."""
        found, gaps = [], []
        chunk_numbers = [range(first >> CHUNK_BITS, (end - 1 >> CHUNK_BITS) + 1) for first, end in ranges]
        chunks = self._chunks({number for numbers in chunk_numbers for number in numbers})
        for (first, end), numbers in zip(ranges, chunk_numbers, strict=True):
            at = first
            for number in numbers:
                for one in chunks[number]:
                    if one.first >= end:
                        break
                    if (stop := one.first + one.count) > at:
                        if one.first > at:
                            gaps.append((at, one.first))
                            at = one.first
                        found.append(one.part(at, stop if stop < end else end))
                        at = stop
            if at < end:
                gaps.append((at, end))
        return found, gaps

    def _find_rows(self, ranges: Iterable[Range]) -> list[tuple[bytes, bytes]]:
        """Returns (key, row) for the executions in these ranges that are stored as rows, in any order."""
        alone: list[bytes] = []
        found: list[tuple[bytes, bytes]] = []
        cursor = self._reads.cursor(self._rows)
        for first, end in ranges:
            if end == first + 1:
                alone.append(keys.pack_id(first))
            elif cursor.set_range(keys.pack_id(first)):
                after = keys.pack_id(end)
                for key, row in cursor.iternext():
                    if key >= after:
                        break
                    found.append((key, row))
        return found + self._reads.get_many(self._rows, alone) if alone else found

    def _chunks(self, numbers: Collection[int]) -> dict[int, list[Segment]]:
        """Returns the segments by chunk number, for at least these chunks.

        A chunk that does not exist has an empty list.
        """
        found = dict(self._reads.get_many(self._columns, map(keys.pack_id, numbers)))
        return {number: columns.unpack(number, found.get(keys.pack_id(number), b"")) for number in numbers}


class GroupWriter(GroupReader):
    """Reads and writes executions in the write transaction, on the core thread, and updates their index (index.py).

    The choice between rows and columns affects the state's digest, so every replica must make it identically.

    Invariant: each chunk in `_cached` equals the stored chunk, because all writes go through this object.
    """

    def __init__(self, writer: Writer) -> None:
        super().__init__(writer)
        self._writer = writer
        # The decoded segments, by chunk number.
        self._cached: dict[int, list[Segment]] = {}
        self._index_buffer = GroupIndexBuffer(writer)
        # How many more chunks the current lease may convert into rows. `begin_lease` resets it.
        self._chunks_to_convert = 0
        # Called with the executions of each write, to record them in the log of events that clients can follow
        # (state/memory/feed.py). A write with `same_state=True` changes no execution's status, and is not reported.
        self.on_transition: Callable[[Sequence[Group]], None] | None = None

    def begin_lease(self) -> None:
        self._chunks_to_convert = MOST_CONVERTED_CHUNKS

    def gather(self, ids: Sequence[int], *, to_lease: bool = False) -> Sequence[Group]:
        """Like `find`, for distinct ids. Executions that are stored as rows are returned in a few large groups.

        With `to_lease`, a segment from which only a few executions are picked is converted into rows. Its other
        executions will probably be picked singly too, and each would otherwise rewrite the chunk.
        """
        found: list[Group] = []
        done = 0
        for start, stop in stretches(ids, FEWEST_IN_COLUMNS):
            for one in self._in_columns([(ids[start], ids[stop - 1] + 1)])[0]:
                if done < (at := start + one.first - ids[start]):
                    found += self._gather_scattered(ids[done:at], to_lease)
                found.append(one)
                done = at + one.count
        return found + self._gather_scattered(ids[done:], to_lease) if done < len(ids) else found

    def _gather_scattered(self, ids: Sequence[int], to_lease: bool) -> list[Group]:
        execution_keys = id_columns.split_ids(id_columns.pack_ids(ids))
        stored = self._writer.get_each(self._rows, execution_keys)
        if to_lease and self._chunks_to_convert and not all(stored):
            missing = [at for at, row in enumerate(stored) if row is None]
            converted = self._convert_to_rows([ids[at] for at in missing])
            for at in missing:
                stored[at] = converted.get(execution_keys[at])
        found: list[Group] = []
        start = 0
        for status, alike in groupby([row and row[EXECUTION_STATUS] for row in stored]):
            part = slice(start, start := start + len(list(alike)))
            if status is None:
                found += self._in_columns([(first, first + count) for first, count in ranges_in(ids[part])])[0]
            else:
                found.append(RowGroup(ids[part], execution_keys[part], cast("list[bytes]", stored[part]), None))
        return found

    def _convert_to_rows(self, ids: Sequence[int]) -> dict[bytes, bytes]:
        """Converts the segments that contain these executions into rows, and returns the new rows by key.

        It stops once the current lease has converted MOST_CONVERTED_CHUNKS chunks.
        """
        wanted, numbers = set(ids), sorted({execution >> CHUNK_BITS for execution in ids})[: self._chunks_to_convert]
        self._chunks_to_convert -= len(numbers)
        chunks = self._chunks(numbers)
        converted: dict[bytes, bytes] = {}
        for number in numbers:
            kept = []
            for one in chunks[number]:
                if wanted.isdisjoint(one.ids):
                    kept.append(one)
                else:
                    converted.update(one.items())
            self._cached[number] = kept
            if kept:
                self._writer.put(self._columns, keys.pack_id(number), columns.pack(kept))
            else:
                self._writer.delete(self._columns, keys.pack_id(number))
        self._writer.put_many(self._rows, list(converted), list(converted.values()))
        return converted

    def put(self, number: bytes, row: bytes, *, same_state: bool = False) -> None:
        self.put_groups([columns.of_row(keys.unpack_id(number), row)], same_state=same_state)

    def put_many(self, numbers: Sequence[bytes], rows: Sequence[bytes], *, same_state: bool = False) -> None:
        """Writes rows, given in any order. If an execution appears twice, its last row wins."""
        by_id = dict(zip(id_columns.unpack_ids(b"".join(numbers)), rows, strict=True))
        before = self._writer.written_rows
        self.put_groups([columns.of_row(number, by_id[number]) for number in sorted(by_id)], same_state=same_state)
        # Commands limit their work by `Writer.written_rows`. Each execution counts as one row there, even if many share
        # a stored chunk.
        self._writer.written_rows = max(self._writer.written_rows, before + len(by_id))

    def put_groups(
        self, changed: Sequence[Group], *, same_state: bool = False, are_new: bool = False, ended_by_ms: int = 0
    ) -> None:
        """Inserts or replaces executions.

        Segments must be in order of id, and row groups must be new or come from `gather`. `ended_by_ms` is an optional
        upper bound on the executions' end times, which saves the index from reading each.
        """
        if self.on_transition is not None and not same_state:
            self.on_transition(changed)
        segments = []
        alone: dict[bytes, bytes] = {}
        for one in changed:
            if isinstance(one, RowGroup):
                self._writer.put_many(self._rows, one.keys, one.rows(), append=are_new)
            elif len(changed) < FEWEST_IN_COLUMNS and self._stays_a_row(one):
                alone[keys.pack_id(one.first)] = one.rows()[0]
            else:
                segments.append(one)
        if alone:
            self._writer.put_many(self._rows, list(alone), list(alone.values()))
        if segments:
            pieces = columns.joined(columns.within_chunks(segments))
            self._replace(pieces, [(one.first, one.first + one.count) for one in pieces])
        self.index(changed, ended_by_ms)

    def _stays_a_row(self, one: Segment) -> bool:
        """Whether this is a single execution whose chunk has no columns, so that it can simply be written as a row."""
        chunk = one.first >> CHUNK_BITS
        return one.count == 1 and not self._chunks((chunk,))[chunk]

    def index(self, changed: Sequence[Group], ended_by_ms: int = 0) -> None:
        """Records the current state of these executions in the execution index."""
        self._index_buffer.note(changed, ended_by_ms)

    def _unindex(self, id_ranges: Sequence[IdRange]) -> None:
        self._index_buffer.write()
        execution_index.forget(self._writer, [(first, first + count) for first, count in id_ranges], self.newest_until)

    def delete(self, numbers: Sequence[bytes]) -> None:
        """Deletes executions, which must exist and be in order of id."""
        self._unindex(self._delete(id_columns.unpack_ids(b"".join(numbers))))

    def remove(self, ids: Ints) -> ExecutionBatch:
        """Removes and returns those of the executions that exist.

        It does not update the execution index; the calling code of level 4 does that.
        """
        found = self.batch(arrays.distinct(ids))
        self._delete(found.ids.tolist())
        return found

    def _delete(self, ids: Sequence[int]) -> list[IdRange]:
        id_ranges = ranges_in(ids)
        self._replace((), [ids for first, count in id_ranges for ids in columns.chunk_ranges(first, first + count)])
        return id_ranges

    def _chunks(self, numbers: Collection[int]) -> dict[int, list[Segment]]:
        if len(self._cached) > CACHED_CHUNKS:
            self._cached.clear()
        if missing := [number for number in numbers if number not in self._cached]:
            self._cached.update(super()._chunks(missing))
        return self._cached

    def _replace(self, segments: Sequence[Segment], ranges: Sequence[Range]) -> None:
        """Replaces the executions in `ranges` with `segments`.

        Both must be in order of id, and split at chunk boundaries.
        """
        new: dict[int, list[Segment]] = {}
        for one in segments:
            new.setdefault(one.first >> CHUNK_BITS, []).append(one)
        gone: dict[int, list[Range]] = {}
        for first, end in ranges:
            gone.setdefault(first >> CHUNK_BITS, []).append((first, end))
        chunks = self._chunks(gone)
        put: dict[bytes, bytes] = {}
        alone: list[Segment] = []
        gaps: list[Range] = []
        for chunk, cut in gone.items():
            old, left = chunks[chunk], new.get(chunk, [])
            kept, replaced = _without(old, cut)
            if kept:
                left = columns.joined(sorted(kept + left, key=columns.first))
            if replaced < sum([end - first for first, end in cut]):
                gaps += cut
            together = self._cached[chunk] = []
            for one in left:
                (together if is_kept_in_columns(one) else alone).append(one)
            if together:
                put[keys.pack_id(chunk)] = columns.pack(together)
            elif old:
                self._writer.delete(self._columns, keys.pack_id(chunk))
        if put:
            self._writer.put_many(self._columns, list(put), list(put.values()))
        if alone or gaps:
            self._replace_rows(alone, gaps)

    def _replace_rows(self, alone: Sequence[Segment], ranges: Sequence[Range]) -> None:
        """Writes the segments `alone` as rows, and deletes all other rows in these ranges."""
        numbers = groups.numbers(alone)
        stays = set(numbers)
        rewritten = {(one.first, one.first + one.count) for one in alone}
        others = adjoining([ids for ids in ranges if ids not in rewritten])
        gone = sorted([key for key, _ in self._find_rows(others) if key not in stays])
        if gone:
            self._writer.delete_many(self._rows, gone)
        if numbers:
            self._writer.put_many(self._rows, numbers, groups.rows_of(alone))


def is_kept_in_columns(one: Segment) -> bool:
    return one.count >= FEWEST_IN_COLUMNS and len(one.extra) <= EXTRA_BYTES_EACH * one.count


def _without(segments: Iterable[Segment], ranges: Sequence[Range]) -> tuple[list[Segment], int]:
    """Returns the parts of the segments outside the sorted ranges, and the number of executions inside."""
    left, inside = [], 0
    for one in segments:
        at, stop = one.first, one.first + one.count
        inside += one.count
        for first, end in ranges:
            if end <= at or first >= stop:
                continue
            if first > at:
                left.append(one.part(at, first))
                inside -= first - at
            at = end
        if at < stop:
            left.append(one.part(at, stop))
            inside -= stop - at
    return left, inside
