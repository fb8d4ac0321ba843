"""The execution index: bitmaps and time bounds with which a search skips millions of executions without reading them.

It exists from level 2 on. A *section* is an aligned range of 1,024 execution ids.

    (kind u8, id >> 10 u64) -> a bit for each execution of that kind in the section, the lowest id in the lowest bit
    (128 + bits u8, id >> bits u64) -> a span: earliest_ms u64, latest_ms u64

A *kind* is an execution state, with two exceptions: dead letters that were replayed or discarded have the kind
RESOLVED, and a success is in no bitmap unless its row has an *extra*, the tail that an earlier failed, snoozed or lost
attempt leaves. The bitmaps are exact. A *span* encloses the times of the latest events (`change_ms`) of all executions
in its range of 2 ** `bits` ids. It only widens, and is deleted with the last of those executions.
"""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import lru_cache

from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import seek_back
from raftsched.store.earlier.columns import Segment
from raftsched.store.earlier.groups import Group
from raftsched.store.environment import Reader, View, level_of
from raftsched.store.writer import Writer

SECTION_BITS = 10
# Spans exist at two granularities. 100 million executions make 382 wide spans of 256 sections each.
SPAN_BITS = (18, SECTION_BITS)
# The kind of dead letters that were replayed or discarded.
RESOLVED = 9
KINDS = (*map(int, ExecutionState), RESOLVED)
# A key in `meta`: the newest execution (u64) from level 1 that may not be indexed yet.
META_UNINDEXED = b"unindexed_executions"

_SECTION = 1 << SECTION_BITS
_ALL_BITS = (1 << _SECTION) - 1
_KEY = struct.Struct(">BQ")
_SPAN = struct.Struct(">QQ")
_SPAN_TAG = 128
_UNCHANGED = b"\xff"
# For each kind, a translation table that turns that kind's byte into b"1" and every other byte into b"0".
_DIGITS = {kind: b"0" * kind + b"1" + b"0" * (255 - kind) for kind in (0, *KINDS)}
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


def unindexed_until(reader: Reader) -> int:
    """Returns the id above which the index is complete."""
    if level_of(reader) < levels.LEVEL_2:
        return keys.MAX_ID
    return int.from_bytes(reader.get(reader.tables.meta, META_UNINDEXED) or b"")


def span_ms(view: View, bits: int, execution: int) -> tuple[int, int] | None:
    """Returns the span of the ids that differ from `execution` only in the low `bits`, or None."""
    view.catch_up()
    value = view.get(view.tables.execution_index, _span_key(bits, execution))
    return None if value is None else _SPAN.unpack(value)


def nearest_section(view: View, kinds: Iterable[int], execution: int) -> tuple[int, int]:
    """Finds the last section, up to that of `execution`, that has an execution of these kinds.

    Returns the section's first id and its bitmap for these kinds, or (0, 0) if there is none.
    """
    view.catch_up()
    cursor = view.cursor(view.tables.execution_index)
    found = {0: 0}
    for kind in kinds:
        if seek_back(cursor, _KEY.pack(kind, execution >> SECTION_BITS)):
            its_kind, section = _KEY.unpack(cursor.key())
            if its_kind == kind:
                found[section] = found.get(section, 0) | int.from_bytes(cursor.value())
    section = max(found)
    return section << SECTION_BITS, found[section]


class IndexBuffer:
    """Buffers changes to the index, and writes each section once before the commit. Only the core thread uses it.

    Without the buffer, a lease of scattered executions would rewrite a section for nearly every execution.

    Invariant: the resulting rows do not depend on when the buffer is flushed. Replicas commit, and so flush, after
    different log entries, and must still end up with the same rows.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        # By section: a byte for each execution, with its new kind (0: in no bitmap) or _UNCHANGED.
        self._new_kinds: defaultdict[int, bytearray] = defaultdict(lambda: bytearray(_UNCHANGED * _SECTION))
        # By section: the times that its spans must enclose.
        self._times_ms: defaultdict[int, list[int]] = defaultdict(list)

    def note(self, changed: Iterable[Group], ended_by_ms: int = 0) -> None:
        """Records the current state of these executions. `ended_by_ms` is an optional upper bound on their end times.

        Each dead letter must be passed as a `Segment` of its own, because its kind and its time are read from its row.
        """
        new_kinds, times_ms = self._new_kinds, self._times_ms
        for one in changed:
            if isinstance(one, Segment):
                kind, span = summary(one, ended_by_ms)
                first, end = one.first, one.first + one.count
                while first < end:
                    section, at = divmod(first, _SECTION)
                    size = min(end - first, _SECTION - at)
                    new_kinds[section][at : at + size] = bytes((kind,)) * size
                    times_ms[section] += span
                    first += size
                continue
            status, span = one.status, one.span_ms(ended_by_ms)
            for kind, ids in (
                ((0, one.ids), (status, one.with_extras())) if status == _SUCCEEDED else ((status, one.ids),)
            ):
                for execution in ids:
                    new_kinds[execution >> SECTION_BITS][execution % _SECTION] = kind
            for section in {execution >> SECTION_BITS for execution in one.ids}:
                times_ms[section] += span
        self._writer.defer(self.write)

    def write(self) -> None:
        kinds = {
            section: {
                kind: int(new_kinds.translate(digits)[::-1], 2) for kind, digits in _DIGITS.items() if kind in new_kinds
            }
            for section, new_kinds in self._new_kinds.items()
        }
        with self._writer.uncounted():
            write_sections(self._writer, kinds, self._times_ms)
        self._new_kinds.clear()
        self._times_ms.clear()


def _spans(times_ms: dict[int, list[int]]) -> dict[bytes, list[int]]:
    """Converts times by section into times by the key of each span that covers the section."""
    spans: dict[bytes, list[int]] = {}
    for section, its_ms in times_ms.items():
        bounds_ms = min(its_ms), max(its_ms)
        for bits in SPAN_BITS:
            spans.setdefault(_span_key(bits, section << SECTION_BITS), []).extend(bounds_ms)
    return spans


def forget(writer: Writer, ranges: Iterable[tuple[int, int]], newest_until: Callable[[int], int]) -> None:
    """Removes deleted executions, given as (first, end) ranges, from the index.

    `newest_until(id)` must return the highest remaining execution id up to `id`.
    """
    gone = bits_of(ranges)
    write_sections(writer, {section: {0: bits} for section, bits in gone.items()}, {})
    for section in gone:
        for span_bits in reversed(SPAN_BITS):
            first = section << SECTION_BITS >> span_bits << span_bits
            if newest_until(first + (1 << span_bits) - 1) >= max(first, 1):
                break
            writer.delete(writer.tables.execution_index, _span_key(span_bits, first))


def summary(one: Segment, ended_by_ms: int) -> tuple[int, tuple[int, int]]:
    """Returns a segment's kind (0 if it is in no bitmap), and bounds on its executions' `change_ms`."""
    status = one.status
    if not one.extra:
        return 0 if status == _SUCCEEDED else status, one.span_ms(ended_by_ms)
    if status != _DEAD_LETTER:
        return status, one.span_ms(ended_by_ms)
    (execution_row,) = one.rows()
    time_ms = change_ms(execution_row)
    return RESOLVED if is_resolved(execution_row) else status, (time_ms, time_ms)


def bits_of(ranges: Iterable[tuple[int, int]]) -> dict[int, int]:
    """Returns the bitmap of these (first, end) ranges of ids, by section."""
    found: dict[int, int] = {}
    for first, end in ranges:
        section, bits = first >> SECTION_BITS, (1 << end - first) - 1 << first % _SECTION
        while bits:
            found[section] = found.get(section, 0) | bits & _ALL_BITS
            section, bits = section + 1, bits >> _SECTION
    return found


def write_sections(writer: Writer, kinds: dict[int, dict[int, int]], times_ms: dict[int, list[int]]) -> None:
    """Sets executions' kinds, given as bitmaps by section and kind, and widens spans to enclose `times_ms`."""
    table, spans = writer.tables.execution_index, _spans(times_ms)
    stored = dict(writer.get_many(table, [*spans, *(key for section in kinds for key in _kind_keys(section))]))
    values: dict[bytes, bytes] = {}
    emptied = []
    for section, by_kind in kinds.items():
        unchanged = ~sum(by_kind.values())
        for kind, key in zip(KINDS, _kind_keys(section), strict=True):
            if key not in stored and kind not in by_kind:
                continue
            if bits := int.from_bytes(stored.get(key, b"")) & unchanged | by_kind.get(kind, 0):
                values[key] = bits.to_bytes(_SECTION // 8)
            else:
                emptied.append(key)
    for key, bounds_ms in spans.items():
        held_ms = [*bounds_ms, *id_columns.unpack_ids(stored.get(key, b""))]
        values[key] = _SPAN.pack(min(held_ms), max(held_ms))
    if changed := [key for key, value in values.items() if value != stored.get(key)]:
        writer.put_many(table, changed, [values[key] for key in changed])
    if emptied:
        writer.delete_many(table, emptied)


@lru_cache(maxsize=256)
def _kind_keys(section: int) -> tuple[bytes, ...]:
    return tuple(_KEY.pack(kind, section) for kind in KINDS)


def _span_key(bits: int, execution: int) -> bytes:
    return _KEY.pack(_SPAN_TAG + bits, execution >> bits)
