"""Collects the changes that an entry makes, and appends them to the change feed as one row.

The change feed is the bounded log of job, execution and alert events that clients can follow. A row consists of
*sections*: each has one event type and one *source* (namespace, queue and handler). store/records/feed_rows.py has the
layout.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from operator import attrgetter

from raftsched.model.errors import ImpossibleState
from raftsched.state.memory.catalog import Catalog
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.memory.profiles import Profile
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table
from raftsched.store.records import feed_rows
from raftsched.store.records.feed_rows import FeedHead, MixedSection, Source
from raftsched.store.writer import Writer
from raftsched.v1 import alert_pb2, event_pb2

# The feed's size limit, beyond which the oldest rows are dropped. An execution takes about 10 bytes if it is part of a
# large batch, and 300 if it runs alone.
KEEP_BYTES = 32 << 20
# A full feed drops this part of its limit at once, which makes room for many entries.
_DROPPED_PART = 8_192
# LMDB's overhead for one row, in addition to its value.
_ROW_OVERHEAD_BYTES = 24


class Change:
    """Events of one type, an EventType, that were recorded one by one: for jobs, for executions or for an alert."""

    def __init__(self, event_type: int, source: Source, skip_reason: int = 0, alert: bytes = b"") -> None:
        self.type, self.source, self.skip_reason, self.alert = event_type, source, skip_reason, alert
        # The changed jobs. Empty for events of executions.
        self.packed_jobs: list[bytes] = []
        # The changed executions, with their rows from after the change.
        self.execution_keys: list[bytes] = []
        self.execution_rows: list[bytes] = []

    @property
    def executions(self) -> ExecutionBatch:
        return ExecutionBatch.of_rows(self.execution_keys, self.execution_rows)

    def fired_or_due_ms(self) -> int:
        """Returns a time before which none of the executions had fired or was due."""
        return 0

    def by_source(self) -> Sequence["Change"]:
        """Splits the change into changes whose `source` is that of all their events."""
        return [self]

    def pack(self) -> bytes:
        """Returns the section of the feed's row."""
        if self.packed_jobs or self.alert:
            jobs = b"".join(self.packed_jobs)
            return feed_rows.pack_section(self.type, self.source, jobs, b"", self.skip_reason, self.alert)
        batch = self.executions
        jobs, ranges = batch.records["job"].tobytes(), feed_rows.pack_ranges(batch.ids)
        return feed_rows.pack_section(self.type, self.source, jobs, ranges)


class BatchChange(Change):
    """The same event for a batch of executions, of any sources. `source` is that of the first."""

    def __init__(self, event_type: int, batch: ExecutionBatch, columns: ProfileColumns) -> None:
        self._batch, self._columns = batch, columns
        # The distinct sources, in order of first appearance.
        self._sources = [*dict.fromkeys(map(attrgetter("source"), columns.counts))]
        super().__init__(event_type, self._sources[0])

    @property
    def executions(self) -> ExecutionBatch:
        return self._batch

    def fired_or_due_ms(self) -> int:
        jitter_ms = max(traits.jitter_ms for traits in self._columns.counts)
        return min(int(self._batch["scheduled_for_ms"].min()) - jitter_ms, int(self._batch["fired_ms"].min()))

    def by_source(self) -> Sequence[Change]:
        if len(self._sources) == 1:
            return [self]
        return [
            BatchChange(self.type, self._batch.take(positions), self._columns.take(positions))
            for _, positions in arrays.positions_by_value(self._source_numbers())
        ]

    def pack(self) -> bytes:
        jobs, ids = self._batch.records["job"].tobytes(), self._batch.ids
        if len(self._sources) == 1:
            return feed_rows.pack_section(self.type, self.source, jobs, feed_rows.pack_ranges(ids))
        return MixedSection(self.type, self._sources, self._source_numbers(), jobs, arrays.pack(ids)).pack()

    def _source_numbers(self) -> Ints:
        numbers = {source: number for number, source in enumerate(self._sources)}
        return self._columns.each(lambda traits: numbers[traits.source])


class Feed:
    """Records the events of the entry that is being applied. Commands call it on the core thread.

    Invariants: `changes` is empty between entries, and the stored FeedHead has the current `_kept_after`. It has the
    current size at each commit.
    """

    def __init__(self, writer: Writer, catalog: Catalog) -> None:
        self._writer = writer
        self._catalog = catalog
        # The index after which the feed is complete, and its size.
        self._kept_after, self._size_bytes = FeedHead.read(writer)
        # The current entry's changes, in the order in which they were made.
        self.changes: list[Change] = []
        # The number of executions in its batches.
        self.batched_executions = 0

    def begin(self) -> None:
        """Stores the head of a new cluster's empty feed."""
        self._save()

    def executions(self, event_type: int, batch: ExecutionBatch) -> None:
        self.changes.append(BatchChange(event_type, batch, self._catalog.columns(batch["profile"])))
        self.batched_executions += batch.ids.size

    def execution(self, event_type: int, execution_key: bytes, execution_row: bytes) -> None:
        change = self._change(event_type, self._catalog.profile(execution_row[rows.EXECUTION_PROFILE]).source)
        change.execution_keys.append(execution_key)
        change.execution_rows.append(execution_row)

    def job(self, event_type: int, packed_job: bytes, job_row: bytes, skip_reason: int = 0) -> None:
        source = self._catalog.profile(job_row[rows.JOB_PROFILE]).source
        self._change(event_type, source, skip_reason).packed_jobs.append(packed_job)

    def jobs(self, event_type: int, packed_jobs: Sequence[bytes], settings: Iterable[Profile]) -> None:
        groups: defaultdict[Source, list[bytes]] = defaultdict(list)
        for profile, packed_job in zip(settings, packed_jobs, strict=True):
            groups[profile.source].append(packed_job)
        for source, group in groups.items():
            self._change(event_type, source).packed_jobs += group

    def skipped(self, packed_job: bytes, reason: int) -> None:
        if job_row := job_table.get(self._writer, packed_job):
            self.job(event_pb2.EVENT_TYPE_JOB_SKIPPED, packed_job, job_row, reason)

    def alert(self, event_type: int, alert: alert_pb2.Alert) -> None:
        source = Source(alert.namespace, alert.queue, alert.handler)
        change = Change(event_type, source, alert=alert.SerializeToString())
        change.packed_jobs = [keys.pack_id(alert.job_id)] if alert.job_id else []
        self.changes.append(change)

    def _change(self, event_type: int, source: Source, skip_reason: int = 0) -> Change:
        """Returns the last change if it has this type, source and skip reason, or else appends a new one.

        An earlier matching change is not reused, because that would reorder events.
        """
        last = self.changes[-1] if self.changes else None
        kind = event_type, source, skip_reason
        if last is None or isinstance(last, BatchChange) or (last.type, last.source, last.skip_reason) != kind:
            last = Change(event_type, source, skip_reason)
            self.changes.append(last)
        return last

    def append(self, index: int, now_ms: int) -> None:
        """Writes the entry's changes as one row, and drops the oldest rows if the feed exceeds its size limit."""
        row = feed_rows.pack_row(now_ms, [change.pack() for change in self.changes])
        self.changes, self.batched_executions = [], 0
        self._writer.put(self._writer.tables.feed, keys.pack_id(index), row)
        self._size_bytes += len(row) + _ROW_OVERHEAD_BYTES
        if self._size_bytes > KEEP_BYTES:
            self._shrink_to(KEEP_BYTES - KEEP_BYTES // _DROPPED_PART)
        else:
            self._writer.defer(self._save_size)

    def _shrink_to(self, size_bytes: int) -> None:
        while self._size_bytes > size_bytes:
            self._drop_first()
        self._save()

    def drop_oldest(self, count: int) -> None:
        for _ in range(count):
            self._drop_first()
        self._save()

    def _drop_first(self) -> None:
        table = self._writer.tables.feed
        cursor = self._writer.cursor(table)
        if not cursor.first():
            raise ImpossibleState("the change feed has a size but no rows")
        key, oldest = cursor.item()
        self._writer.delete(table, key)
        self._kept_after = max(self._kept_after, keys.unpack_id(key))
        self._size_bytes -= len(oldest) + _ROW_OVERHEAD_BYTES

    def _save_size(self) -> None:
        with self._writer.uncounted():
            self._save()

    def _save(self) -> None:
        head = FeedHead(self._kept_after, self._size_bytes)
        self._writer.put(self._writer.tables.meta, feed_rows.META_FEED, head.pack())
