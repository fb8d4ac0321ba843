"""The work list of graphs: the news that dependent jobs have yet to get, in order, in the store."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from raftsched.store import keys
from raftsched.store.jobs.declarations import queued_dependency_work
from raftsched.store.jobs.dependency_rows import EDGES_RECURRING, Work, WorkKind
from raftsched.store.writer import Writer

# By job: the number of its items for each instance, and for whether they may begin that instance.
_Ends = dict[int, dict[tuple[int, bool], int]]


class DependencyQueue:
    """Derived from the store when it is loaded. While no job depends on another it costs nothing."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._table = writer.tables.waits
        # Whether there is anything about graphs in the store, beside the work list.
        self.has_edges = self._is_in_use()
        self._next = self._after_last()
        # The list's ends, counted from the first question about them until the list is empty.
        self._ends: _Ends | None = None

    @property
    def is_empty(self) -> bool:
        return self._next == 1

    def add(self, work: Work) -> None:
        """Appends to the list."""
        self._writer.put(self._table, keys.graph_work(self._next), work.pack())
        self._next += 1
        self._count([work], 1)

    def add_excluded(self, job_key: bytes, first_ms: int, last_ms: int) -> None:
        """Has a recurring job's downstream jobs look at these ticks, unless that work already waits.

        A mark stands for the waiting work. Without it, a job would be told once for each path from the root.
        """
        writer, flag = self._writer, keys.excluded_flag(job_key, first_ms, last_ms)
        has_downstreams = writer.get(writer.tables.edges, keys.edges_of(job_key)) == EDGES_RECURRING
        if has_downstreams and writer.get(self._table, flag) is None:
            writer.put(self._table, flag, b"")
            self.add(Work(WorkKind.EXCLUDED, keys.unpack_id(job_key), first_ms, opens_ms=last_ms))

    def is_end_pending(self, job_key: bytes, instance: bytes) -> bool:
        """Whether followers have yet to hear of an end of this instance."""
        ends, time_ms = self._ends_of(job_key), keys.unpack_id(instance)
        return (time_ms, True) in ends or (time_ms, False) in ends

    def pending_end_ticks(self, job_key: bytes) -> list[int]:
        """The scheduled times of the job's untold ends that may begin an instance."""
        return [time_ms for time_ms, opens in self._ends_of(job_key) if opens]

    def is_skip_pending(self, job_key: bytes, time_ms: int) -> bool:
        """Whether the work that `add_excluded` has added for this single tick still waits."""
        return self._writer.get(self._table, keys.excluded_flag(job_key, time_ms, time_ms)) is not None

    def begin_excluded(self, work: Work) -> None:
        """Removes the mark of work that `add_excluded` has added."""
        self._writer.delete(self._table, keys.excluded_flag(keys.pack_id(work.job), work.instance, work.opens_ms))
        self.refresh_has_edges()

    def add_batch(self, batch: Sequence[Work]) -> None:
        """Adds one row. It takes a number for each item, which leaves room for `split`."""
        self._next += len(batch)
        self._writer.put(self._table, keys.graph_work(self._next - 1), b"".join([work.pack() for work in batch]))
        self._count(batch, 1)

    def split(self, key: bytes, left: Sequence[Work]) -> None:
        """Replaces the first row, a batch, with a row for each item that is left."""
        if not left:
            self.done(key)
            return
        self._count(self._items(key), -1)
        self._count(left, 1)
        for number, work in enumerate(left, keys.unpack_id(key[keys.ID_BYTES :]) - len(left) + 1):
            self._writer.put(self._table, keys.graph_work(number), work.pack())

    def first(self) -> tuple[bytes, list[Work]]:
        """The key and content of the oldest row. There must be one."""
        cursor = self._writer.cursor(self._table)
        cursor.set_range(keys.graph_work(1))
        return cursor.key(), Work.unpack_all(cursor.value())

    def replace(self, key: bytes, work: Work) -> None:
        """The first row, part of which is done."""
        self._writer.put(self._table, key, work.pack_in_progress())

    def done(self, key: bytes) -> None:
        """Removes the first row."""
        self._count(self._items(key), -1)
        self._writer.delete(self._table, key)
        cursor = self._writer.cursor(self._table)
        if not cursor.set_range(keys.graph_work(1)) or not cursor.key().startswith(keys.NO_JOB):
            # The numbers start anew, so that they too follow from the store alone.
            self._next, self._ends = 1, None

    def refresh_has_edges(self) -> None:
        """Call after rows of a graph were removed: memory must follow from the store alone."""
        self.has_edges = self._is_in_use()

    def _ends_of(self, job_key: bytes) -> Collection[tuple[int, bool]]:
        if self._ends is None and not self.is_empty:
            self._ends = {}
            self._count(queued_dependency_work(self._writer), 1)
        return self._ends.get(keys.unpack_id(job_key), ()) if self._ends else ()

    def _count(self, items: Iterable[Work], change: int) -> None:
        if self._ends is None:
            return
        for work in items:
            if work.kind == WorkKind.NOTIFY:
                ends, end = self._ends.setdefault(work.job, {}), (work.instance, bool(work.opens_ms))
                if count := ends.pop(end, 0) + change:
                    ends[end] = count
                elif not ends:
                    del self._ends[work.job]

    def _items(self, key: bytes) -> Iterator[Work]:
        """Reads the row only if its items are asked for."""
        yield from Work.unpack_all(self._writer.get_all(self._table, [key])[0])

    def _is_in_use(self) -> bool:
        writer, tables = self._writer, self._writer.tables
        return (
            writer.cursor(tables.edges).first()
            or writer.cursor(tables.workflows).first()
            or writer.cursor(self._table).set_range(keys.pack_id(1))
        )

    def _after_last(self) -> int:
        cursor = self._writer.cursor(self._table)
        found = cursor.set_range(keys.pack_id(1))
        if (cursor.prev() if found else cursor.last()) and cursor.key().startswith(keys.NO_JOB):
            return keys.unpack_id(cursor.key()[keys.ID_BYTES :]) + 1
        return 1
