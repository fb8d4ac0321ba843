"""The marks of the mark-and-sweep collection that removes unused profiles, schedules and names.

state/commands/sweep.py runs the sweep in bounded slices. An id is marked once it is found in use.
"""

from collections import Counter
from collections.abc import Iterable

from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta import sweep_rows
from raftsched.store.meta.sweep_rows import IDS_PER_ROW, META_MARKS, META_SWEEP, META_SWEPT, SweepRow
from raftsched.store.writer import Writer


class SweepMarks:
    """The sweep's position and marks, copied into memory so that commands pay nothing while no sweep is in progress.

    Only the core thread uses it. The Sweep command moves the position and marks the ids that it finds. Any command that
    starts to use a profile, schedule or name during a sweep marks that too (catalog.py).

    Invariant: every field mirrors its rows in the table `meta`, because each method writes both.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._meta = writer.tables.meta
        value = writer.get(self._meta, META_SWEEP)
        # How far the sweep in progress has come; None between sweeps.
        self.position = SweepRow.unpack(value) if value is not None else None
        # True while no further sweep is needed: since the last one began, no row has stopped referring to a profile, a
        # schedule or a name.
        self.is_swept = writer.get(self._meta, META_SWEPT) is not None
        # Bitmaps of the marked ids, by (kind, id // IDS_PER_ROW).
        self._bits: dict[tuple[int, int], int] = {}
        # The number of marked ids, by kind.
        self._counts: Counter[int] = Counter()
        for key, value in with_prefix(writer, self._meta, META_MARKS):
            kind, group = sweep_rows.unpack_marks_key(key)
            bits = self._bits[kind, group] = int.from_bytes(value)
            self._counts[kind] += bits.bit_count()

    @property
    def is_empty(self) -> bool:
        return not self._bits

    def count(self, kind: int) -> int:
        return self._counts[kind]

    def has(self, kind: int, number: int) -> bool:
        group, bit = divmod(number, IDS_PER_ROW)
        return bool(self._bits.get((kind, group), 0) >> bit & 1)

    def keep(self, kind: int, numbers: Iterable[int]) -> None:
        """Marks these ids as in use, if a sweep is in progress. The id 0 means "none", and is ignored."""
        if self.position is None:
            return
        changed = set()
        for number in numbers:
            if number and not self.has(kind, number):
                group, bit = divmod(number, IDS_PER_ROW)
                self._bits[kind, group] = self._bits.get((kind, group), 0) | 1 << bit
                self._counts[kind] += 1
                changed.add(group)
        for group in sorted(changed):
            value = self._bits[kind, group].to_bytes(IDS_PER_ROW // 8)
            self._writer.put(self._meta, sweep_rows.marks_key(kind, group), value)

    def keep_profiles(self, numbers: Iterable[int]) -> None:
        """Marks the profiles to which a command adds references."""
        self.keep(sweep_rows.PROFILE, numbers)

    def note_reference_dropped(self) -> None:
        """Requests another sweep. Call it when a row stops referring to a profile, a schedule or a name."""
        if self.is_swept:
            self.is_swept = False
            self._writer.delete(self._meta, META_SWEPT)

    def set_swept(self) -> None:
        self.is_swept = True
        self._writer.put(self._meta, META_SWEPT, b"")

    def move_to(self, position: SweepRow | None) -> None:
        self.position = position
        if position is None:
            self._writer.delete(self._meta, META_SWEEP)
        else:
            self._writer.put(self._meta, META_SWEEP, position.pack())

    def clear_some(self, limit: int) -> None:
        """Deletes up to `limit` rows of marks, to clean up after a sweep."""
        cursor = self._writer.cursor(self._meta)
        for _ in range(min(limit, len(self._bits))):
            cursor.set_range(META_MARKS)
            kind, group = sweep_rows.unpack_marks_key(cursor.key())
            self._counts[kind] -= self._bits.pop((kind, group)).bit_count()
            self._writer.delete(self._meta, cursor.key())
