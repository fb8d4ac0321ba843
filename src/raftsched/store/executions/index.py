"""The execution index: bitmaps and time bounds with which a search skips millions of executions without reading them.

A *section* is an aligned range of 1,024 execution ids.

    (index state u8, id >> 10 u64) -> a bit for each such execution in the section, the lowest id in the lowest bit
    (128 + bits u8, id >> bits u64) -> time bounds: earliest_ms u64, latest_ms u64

An *index state* is an execution state, with two exceptions: dead letters that were replayed or discarded have the index
state RESOLVED, and a success is in no bitmap unless its row has an *extra*, the tail that an earlier failed, snoozed or
lost attempt leaves. The bitmaps are exact. *Time bounds* enclose the times of the latest events (`change_ms`) of all
executions in a range of 2 ** `bits` ids. They only widen, and are deleted with the last of those executions.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from functools import lru_cache, reduce
from itertools import islice, takewhile

import lmdb
import numpy as np
from numpy.typing import NDArray

from raftsched.model.transitions import ExecutionState
from raftsched.store import arrays, rows
from raftsched.store.arrays import Ints, Mask
from raftsched.store.cursors import seek_back
from raftsched.store.environment import View
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.writer import Writer

SECTION_BITS = 10
# Time bounds exist at two granularities. 100 million executions make 382 wide time bounds of 256 sections each.
BOUNDS_BITS = (18, SECTION_BITS)
# The index state of dead letters that were replayed or discarded.
RESOLVED = 9
INDEX_STATES = (*map(int, ExecutionState), RESOLVED)

_SECTION = 1 << SECTION_BITS
_ALL_BITS = (1 << _SECTION) - 1
_KEY = struct.Struct(">BQ")
_KEY_FIELDS = np.dtype([("tag", "u1"), ("number", ">i8")])
_BOUNDS = struct.Struct(">QQ")
_BOUNDS_TAG = 128
_BITMAPS_AT_ONCE = 128
# So many executions share the fixed cost of finding their index states and times.
_EVALUATED_AT_ONCE = 128
# Time bounds that enclose no time.
_NO_BOUNDS = (1 << 63) - 1, 0
_SUCCEEDED, _DEAD_LETTER = int(ExecutionState.SUCCEEDED), int(ExecutionState.DEAD_LETTER)


def change_ms(execution_row: bytes) -> int:
    """Returns the time of an execution's latest event, which the API shows as Execution.change_time."""
    if execution_row[rows.EXECUTION_STATUS] == _DEAD_LETTER:
        return rows.number_at(execution_row, rows.EXECUTION_CHANGED_MS)
    return int.from_bytes(
        max(
            execution_row[rows.EXECUTION_FIRED_MS],
            execution_row[rows.EXECUTION_LEASED_MS],
            execution_row[rows.EXECUTION_STARTED_MS],
            execution_row[rows.EXECUTION_ENDED_MS],
        )
    )


def is_resolved(execution_row: bytes) -> bool:
    """Whether the execution is a dead letter that was replayed or discarded."""
    return any(execution_row[rows.EXECUTION_REPLAYED_AS])


def time_bounds_ms(view: View, bits: int, execution: int) -> tuple[int, int] | None:
    """Returns the time bounds of the ids that differ from `execution` only in the low `bits`, or None."""
    view.catch_up()
    value = view.get(view.tables.execution_index, _bounds_key(bits, execution))
    return None if value is None else _BOUNDS.unpack(value)


def nearest_section(view: View, index_states: Iterable[int], execution: int) -> tuple[int, int]:
    """Finds the last section, up to that of `execution`, that has an execution of these index states.

    Returns the section's first id and its bitmap for these index states, or (0, 0) if there is none.
    """
    view.catch_up()
    cursor = view.cursor(view.tables.execution_index)
    found = {0: 0}
    for index_state in index_states:
        if seek_back(cursor, _KEY.pack(index_state, execution >> SECTION_BITS)):
            its_state, section = _KEY.unpack(cursor.key())
            if its_state == index_state:
                found[section] = found.get(section, 0) | int.from_bytes(cursor.value())
    section = max(found)
    return section << SECTION_BITS, found[section]


def ids_in(view: View, index_state: int) -> tuple[Ints, int]:
    """Returns all ids of an index state in order, and the number of bitmaps read. It is paced (store/pacing.py)."""
    view.catch_up()
    cursor, tag = view.cursor(view.tables.execution_index), bytes((index_state,))
    bitmaps = takewhile(lambda row: row[0].startswith(tag), cursor.iternext() if cursor.set_range(tag) else ())
    parts, count = [arrays.ints(())], 0
    while some := list(islice(bitmaps, _BITMAPS_AT_ONCE)):
        view.pace.give_way()
        sections = arrays.ints(np.frombuffer(b"".join([key for key, _ in some]), _KEY_FIELDS)["number"])
        packed = np.frombuffer(b"".join([value[::-1] for _, value in some]), np.uint8)
        bits = np.flatnonzero(np.unpackbits(packed, bitorder="little").view(np.bool_))
        parts.append((sections[bits >> SECTION_BITS] << SECTION_BITS) + (bits & (_SECTION - 1)))
        count += len(some)
    return np.concatenate(parts), count


def are_listed(view: View, statuses: Collection[int], ids: Ints) -> tuple[Mask | None, int]:
    """Returns whether each of these executions has one of the statuses, and the number of bitmaps read.

    Returns None instead if the index cannot tell, or would have to read more bitmaps than there are ids.
    """
    if _SUCCEEDED in statuses:
        return None, 0
    view.catch_up()
    cursor, sections = view.cursor(view.tables.execution_index), ids >> SECTION_BITS
    first, last, left = arrays.smallest(sections), arrays.largest(sections), len(ids)
    found = np.zeros(len(ids), np.bool_)
    for index_state in [*statuses, RESOLVED] if _DEAD_LETTER in statuses else statuses:
        bitmaps = [*islice(_bitmaps_between(cursor, index_state, first, last), left + 1)]
        if (left := left - len(bitmaps)) < 0:
            return None, len(ids)
        if bitmaps:
            listed = arrays.ints(np.frombuffer(b"".join([key for key, _ in bitmaps]), _KEY_FIELDS)["number"])
            packed = np.frombuffer(b"".join([value for _, value in bitmaps]), np.uint8)
            near = np.isin(sections, listed).nonzero()[0]
            offsets = (listed.searchsorted(sections[near]) << SECTION_BITS | ~ids[near] & _SECTION - 1) >> 3
            found[near] |= packed[offsets] >> (ids[near] & 7) & 1 != 0
    return found, len(ids) - left


def _bitmaps_between(
    cursor: lmdb.Cursor[bytes], index_state: int, first: int, last: int
) -> Iterator[tuple[bytes, bytes]]:
    end = _KEY.pack(index_state, last + 1)
    found = cursor.iternext() if cursor.set_range(_KEY.pack(index_state, first)) else ()
    return takewhile(lambda row: row[0] < end, found)


class IndexBuffer:
    """Buffers changes to the index, and writes each section once before the commit. Only the core thread uses it.

    Invariant: the resulting rows do not depend on when the buffer is flushed. Replicas commit, and so flush, after
    different log entries, and must still end up with the same rows.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer, self._table = writer, writer.tables.execution_index
        # The ids, index states and times of the batches that were written since the last flush, in order.
        self._noted: list[tuple[Ints, Ints, Ints]] = []
        # The batches after those, and their number of executions. They are evaluated together. None has tails.
        self._waiting: list[ExecutionBatch] = []
        self._waiting_count = 0

    def note(self, changed: ExecutionBatch) -> None:
        if not changed.ids.size:
            return
        if not self._waiting:
            self._writer.defer(self.write)
        if changed.tails:
            # Tails are found by id, so they would be mistaken for those of an execution's other states.
            self._evaluate()
        self._waiting.append(changed)
        self._waiting_count += changed.ids.size
        if changed.tails or self._waiting_count >= _EVALUATED_AT_ONCE:
            self._evaluate()

    def _evaluate(self) -> None:
        if self._waiting:
            joined = ExecutionBatch.joined(self._waiting)
            self._noted.append((joined.ids, *_states_and_times_ms(joined)))
            self._waiting, self._waiting_count = [], 0

    def write(self) -> None:
        self._evaluate()
        if not self._noted:
            return
        noted, self._noted = self._noted, []
        ids, index_states, times_ms = map(np.concatenate, zip(*noted, strict=True))
        order = arrays.stable_order(ids)
        ids, times_ms = ids[order], times_ms[order]
        starts = arrays.run_starts(of_each := ids >> SECTION_BITS)
        sections = of_each[starts]
        positions = arrays.id_range(0, len(starts)).repeat(arrays.run_lengths(starts, len(ids)))
        latest = np.append(arrays.run_starts(ids)[1:], len(ids)) - 1
        bounds_ms = np.stack((np.minimum.reduceat(times_ms, starts), np.maximum.reduceat(times_ms, starts)), axis=1)
        with self._writer.uncounted():
            self._set_states(sections, positions[latest], ids[latest], index_states[order[latest]])
            for bits in BOUNDS_BITS:
                self._widen_bounds(bits, sections, bounds_ms)

    def _set_states(self, sections: Ints, positions: Ints, ids: Ints, index_states: Ints) -> None:
        """Takes distinct executions, each with the position of its section and its new index state."""
        # Each execution's byte in the sections' joined bitmaps, and its bit there.
        offsets = (positions << SECTION_BITS | ~ids & _SECTION - 1) >> 3
        bits = (1 << (ids & 7)).astype(np.uint8)
        cursor, unchanged = self._writer.cursor(self._table), np.full(len(sections) * _SECTION // 8, 255, np.uint8)
        np.subtract.at(unchanged, offsets, bits)
        for index_state in INDEX_STATES:
            first, last = _KEY.pack(index_state, sections.item(0)), _KEY.pack(index_state, sections.item(-1))
            (own,) = (index_states == index_state).nonzero()
            if len(own) or (cursor.set_range(first) and cursor.key() <= last):
                with self._editing(index_state, sections, bytes(_SECTION // 8)) as bitmaps:
                    joined = bitmaps.ravel()
                    joined &= unchanged
                    np.add.at(joined, offsets[own], bits[own])

    def _widen_bounds(self, bits: int, sections: Ints, bounds_ms: Ints) -> None:
        starts = arrays.run_starts(numbers := sections >> (bits - SECTION_BITS))
        with self._editing(_BOUNDS_TAG + bits, numbers[starts], _BOUNDS.pack(*_NO_BOUNDS)) as time_bounds:
            earliest_ms, latest_ms = time_bounds.view(arrays.STORED_INT).T
            earliest_ms[:] = np.minimum(earliest_ms, np.minimum.reduceat(bounds_ms[:, 0], starts))
            latest_ms[:] = np.maximum(latest_ms, np.maximum.reduceat(bounds_ms[:, 1], starts))

    @contextmanager
    def _editing(self, tag: int, numbers: Ints, empty: bytes) -> Iterator[NDArray[np.uint8]]:
        """Yields rows as a matrix of bytes, and stores the changed ones. A missing row has the value `empty`."""
        fields = np.empty(len(numbers), _KEY_FIELDS)
        fields["tag"], fields["number"] = tag, numbers
        row_keys, row_type = fields.view(f"V{_KEY.size}"), f"V{len(empty)}"
        stored = b"".join([value or empty for value in self._writer.get_each(self._table, row_keys.tolist())])
        before = np.frombuffer(stored, np.uint8).reshape(len(numbers), -1)
        yield (after := before.copy())
        words = after.view(np.int64)
        is_changed = (words != before.view(np.int64)).any(axis=1)
        is_kept = is_changed & (words != np.frombuffer(empty, np.int64)).any(axis=1)
        self._writer.delete_many(self._table, row_keys[is_changed & ~is_kept].tolist())
        values = after.view(row_type).ravel()[is_kept].tolist()
        self._writer.put_many_noted(self._table, row_keys[is_kept].tolist(), values)


def _states_and_times_ms(batch: ExecutionBatch) -> tuple[Ints, Ints]:
    """Returns the index state (0: in no bitmap) and the `change_ms` of each execution."""
    index_states, statuses = batch["status"], batch.records["status"].tobytes()
    times_ms = reduce(np.maximum, [batch[field] for field in ("fired_ms", "leased_ms", "started_ms", "ended_ms")])
    if _SUCCEEDED in statuses:
        index_states[(index_states == _SUCCEEDED) & ~batch.has_tail] = 0
    for at in (index_states == _DEAD_LETTER).nonzero()[0].tolist() if _DEAD_LETTER in statuses else ():
        execution_row = batch.row(at)
        index_states[at], times_ms[at] = (
            RESOLVED if is_resolved(execution_row) else _DEAD_LETTER,
            change_ms(execution_row),
        )
    return index_states, times_ms


def forget(writer: Writer, ranges: Iterable[tuple[int, int]], newest_until: Callable[[int], int]) -> None:
    """Removes deleted executions, given as (first, end) ranges, from the index.

    `newest_until(id)` must return the highest remaining execution id up to `id`.
    """
    gone = bits_of(ranges)
    _clear_bits(writer, gone)
    for section in gone:
        for bounds_bits in reversed(BOUNDS_BITS):
            first = section << SECTION_BITS >> bounds_bits << bounds_bits
            if newest_until(first + (1 << bounds_bits) - 1) >= max(first, 1):
                break
            writer.delete(writer.tables.execution_index, _bounds_key(bounds_bits, first))


def bits_of(ranges: Iterable[tuple[int, int]]) -> dict[int, int]:
    """Returns the bitmap of these (first, end) ranges of ids, by section."""
    found: dict[int, int] = {}
    for first, end in ranges:
        section, bits = first >> SECTION_BITS, (1 << end - first) - 1 << first % _SECTION
        while bits:
            found[section] = found.get(section, 0) | bits & _ALL_BITS
            section, bits = section + 1, bits >> _SECTION
    return found


def _clear_bits(writer: Writer, gone: dict[int, int]) -> None:
    """Takes the bits by section. The order of the writes is part of the state's digest."""
    table = writer.tables.execution_index
    changed: dict[bytes, bytes] = {}
    emptied = []
    for key, value in writer.get_many(table, [key for section in gone for key in _bitmap_keys(section)]):
        stored = int.from_bytes(value)
        if not (left := stored & ~gone[_KEY.unpack(key)[1]]):
            emptied.append(key)
        elif left != stored:
            changed[key] = left.to_bytes(_SECTION // 8)
    if changed:
        writer.put_many(table, [*changed], [*changed.values()])
    if emptied:
        writer.delete_many(table, emptied)


@lru_cache(maxsize=4_096)
def _bitmap_keys(section: int) -> tuple[bytes, ...]:
    return tuple(_KEY.pack(index_state, section) for index_state in INDEX_STATES)


@lru_cache(maxsize=8_192)
def _bounds_key(bits: int, execution: int) -> bytes:
    return _KEY.pack(_BOUNDS_TAG + bits, execution >> bits)
