"""The dependency work queue: a stored FIFO of work that follows from job dependencies.

A typical item, of the kind NOTIFY, informs a job's downstreams of how the job ended for one scheduled time. One job may
have very many downstreams, so a command only appends items. At the end of each entry, the machine carries out a bounded
number of them (state/rules/dependencies/). An *instance* is a dependent job's run for one scheduled time.
store/jobs/dependency_rows.py lists the kinds of items.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from raftsched.store import keys
from raftsched.store.cursors import seek_before
from raftsched.store.jobs.declarations import queued_dependency_work
from raftsched.store.jobs.dependency_rows import EDGES_RECURRING, Work, WorkKind
from raftsched.store.writer import Writer

# The number of queued NOTIFY items, by upstream job and then by (scheduled time, whether the item may create a new
# instance in a downstream).
_Ends = dict[int, dict[tuple[int, bool], int]]


class DependencyQueue:
    """Appends to the dependency work queue, and removes from its head. It costs nothing while no job has an upstream.

    Commands and the end of each entry change it, on the core thread. A row holds one item or a batch, and is keyed by a
    sequence number.

    Invariant: every field equals what a restart would derive from the store. Otherwise a restarted node would write
    other rows than the nodes that kept running.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._table = writer.tables.waits
        # Whether the store has any dependency, dependent job or workflow. Items of this queue do not count.
        self.has_edges = self._is_in_use()
        # The sequence number of the next item. It is 1 exactly while the queue is empty.
        self._next = self._after_last()
        # An index of the queued NOTIFY items. It is built when it is first needed, and is None again once the queue is
        # empty.
        self._ends: _Ends | None = None
        # The number of queued GONE items, by their origin. It is built and dropped together with `_ends`.
        self._origins: dict[int, int] = {}

    @property
    def is_empty(self) -> bool:
        return self._next == 1

    def add(self, work: Work) -> None:
        """Appends one item."""
        self._writer.put(self._table, keys.graph_work(self._next), work.pack())
        self._next += 1
        self._count([work], 1)

    def add_excluded(self, packed_job: bytes, first_ms: int, last_ms: int) -> None:
        """Queues the notification that a recurring job may have skipped the ticks from `first_ms` to `last_ms`.

        Each downstream passes such a notification on, so a job that depends on the skipping job along several paths
        would get it once for each path. A flag row therefore records that the item is queued, and a second call does
        nothing until work on the item begins. Nothing is queued for a job without downstreams.
        """
        writer, flag = self._writer, keys.excluded_flag(packed_job, first_ms, last_ms)
        has_downstreams = writer.get(writer.tables.edges, keys.edges_of(packed_job)) == EDGES_RECURRING
        if has_downstreams and writer.get(self._table, flag) is None:
            writer.put(self._table, flag, b"")
            self.add(Work(WorkKind.EXCLUDED, keys.unpack_id(packed_job), first_ms, opens_ms=last_ms))

    def is_end_pending(self, packed_job: bytes, instance: bytes) -> bool:
        """Whether a NOTIFY item for the job's run at one scheduled time is still queued.

        `instance` is that time, packed.
        """
        ends, time_ms = self._ends_of(packed_job), keys.unpack_id(instance)
        return (time_ms, True) in ends or (time_ms, False) in ends

    def pending_end_ticks(self, packed_job: bytes) -> list[int]:
        """Returns the scheduled times of the job's queued NOTIFY items that may create a downstream's instance."""
        return [time_ms for time_ms, opens in self._ends_of(packed_job) if opens]

    def is_origin(self, job: int) -> bool:
        """Whether a GONE item is queued for a downstream that this job's end has left without ticks."""
        self._index()
        return job in self._origins

    def is_skip_pending(self, packed_job: bytes, time_ms: int) -> bool:
        """Whether the item that `add_excluded` queued for exactly this tick is still waiting."""
        return self._writer.get(self._table, keys.excluded_flag(packed_job, time_ms, time_ms)) is not None

    def begin_excluded(self, work: Work) -> None:
        """Clears the flag of an item from `add_excluded`. Call it when work on the item begins."""
        self._writer.delete(self._table, keys.excluded_flag(keys.pack_id(work.job), work.instance, work.opens_ms))
        self.refresh_has_edges()

    def add_batch(self, batch: Sequence[Work]) -> None:
        """Appends several items as one row.

        The row takes one sequence number for each item, so that `split` can later give each item a row of its own.
        """
        self._next += len(batch)
        self._writer.put(self._table, keys.graph_work(self._next - 1), b"".join([work.pack() for work in batch]))
        self._count(batch, 1)

    def split(self, key: bytes, left: Sequence[Work]) -> None:
        """Replaces the first row, a batch, with a separate row for each of the items that are `left`."""
        if not left:
            self.done(key)
            return
        self._count(self._items(key), -1)
        self._count(left, 1)
        for number, work in enumerate(left, keys.unpack_id(key[keys.ID_BYTES :]) - len(left) + 1):
            self._writer.put(self._table, keys.graph_work(number), work.pack())

    def first(self) -> tuple[bytes, list[Work]]:
        """Returns the key and the items of the oldest row. The queue must not be empty."""
        cursor = self._writer.cursor(self._table)
        cursor.set_range(keys.graph_work(1))
        return cursor.key(), Work.unpack_all(cursor.value())

    def replace(self, key: bytes, work: Work) -> None:
        """Rewrites the first row with an item that records how far the work on it has come."""
        self._writer.put(self._table, key, work.pack_in_progress())

    def done(self, key: bytes) -> None:
        """Removes the first row, whose key is `key`."""
        self._count(self._items(key), -1)
        self._writer.delete(self._table, key)
        cursor = self._writer.cursor(self._table)
        if not cursor.set_range(keys.graph_work(1)) or not cursor.key().startswith(keys.NO_JOB):
            # The numbers restart at 1, which is what a restarted node would derive from an empty queue.
            self._next, self._ends, self._origins = 1, None, {}

    def refresh_has_edges(self) -> None:
        """Recomputes `has_edges`.

        Call it after removing dependency rows, so that memory matches what a restart would find.
        """
        self.has_edges = self._is_in_use()

    def _ends_of(self, packed_job: bytes) -> Collection[tuple[int, bool]]:
        self._index()
        return self._ends.get(keys.unpack_id(packed_job), ()) if self._ends else ()

    def _index(self) -> None:
        if self._ends is None and not self.is_empty:
            self._ends = {}
            self._count(queued_dependency_work(self._writer), 1)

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
            elif work.kind == WorkKind.GONE and (count := self._origins.pop(work.execution, 0) + change):
                self._origins[work.execution] = count

    def _items(self, key: bytes) -> Iterator[Work]:
        """Yields a row's items. As a generator, it reads the row only if the caller iterates."""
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
        if seek_before(cursor, keys.pack_id(1)) and cursor.key().startswith(keys.NO_JOB):
            return keys.unpack_id(cursor.key()[keys.ID_BYTES :]) + 1
        return 1
