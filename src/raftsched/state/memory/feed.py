"""Collects the changes that an entry makes, and appends them to the change feed as one row.

The change feed is the bounded log of job, execution and alert events that clients can follow. A row consists of
*sections*: each has one event type and one *source* (namespace, queue and handler). store/records/feed_rows.py has the
layout.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from raftsched.model.errors import ImpossibleState
from raftsched.state.memory.catalog import Catalog
from raftsched.state.memory.profile_columns import Traits
from raftsched.store import id_columns, keys, rows
from raftsched.store.earlier import columns, groups
from raftsched.store.earlier.columns import Segment
from raftsched.store.earlier.groups import Group
from raftsched.store.records import feed_rows
from raftsched.store.records.feed_rows import FeedHead, MixedSection, Section, Source
from raftsched.store.writer import Writer
from raftsched.v1 import alert_pb2, event_pb2

# The feed's size limit, beyond which the oldest rows are dropped. An execution takes about 10 bytes if it is part of a
# large batch, and 300 if it runs alone.
KEEP_BYTES = 32 << 20
# LMDB's overhead for one row, in addition to its value.
_ROW_OVERHEAD_BYTES = 24


@dataclass(slots=True)
class Change:
    """A section that is still being collected. It has either `job_keys` or `executions`. `type` is an EventType."""

    type: int
    source: Source
    skip_reason: int = 0
    job_keys: list[bytes] = field(default_factory=list)
    # Groups of executions (store/earlier/groups.py), each with the positions within it of the executions that belong
    # to this change.
    executions: list[tuple[Group, Sequence[int]]] = field(default_factory=list)
    # The job ids of those executions, packed, with one item for each group.
    job_columns: list[bytes] = field(default_factory=list)
    alert: bytes = b""

    @property
    def jobs(self) -> bytes:
        """The packed ids of the changed jobs, or of the changed executions' jobs."""
        return b"".join(self.job_keys or self.job_columns)

    def by_source(self) -> "list[Change]":
        return [self]

    def segments(self) -> Iterator[Segment]:
        """Yields the executions in the state that they had after this change."""
        for one, places in self.executions:
            if isinstance(one, Segment):
                yield from (one.part(one.first + at, one.first + at + count) for at, count in columns.ranges(places))
            else:
                yield from one.some(places).segments()

    def section(self) -> Section:
        ranges: list[int] = []
        start = end = 0
        for one, places in self.executions:
            is_range = isinstance(one, Segment) and len(places) == one.count
            step = one.count if is_range else 1
            for first in one.ids[:1] if is_range else groups.picked(one.ids, places):
                if first != end:
                    ranges += (start, end - start) if end else ()
                    start = first
                end = first + step
        column = id_columns.pack_ids((*ranges, start, end - start)) if end else b""
        return Section(self.type, self.source, self.jobs, column, self.skip_reason, self.alert)


@dataclass(slots=True)
class MixedChange:
    """The change of a group of executions that have several sources.

    `traits` has each execution's settings, from which its source is read.
    """

    type: int
    group: Group
    traits: Sequence[Traits]
    job_keys: Sequence[bytes] = ()

    @property
    def jobs(self) -> bytes:
        return self.group.jobs

    def by_source(self) -> list[Change]:
        jobs = id_columns.split_ids(self.group.jobs)
        return [
            Change(self.type, source, executions=[(self.group, at)], job_columns=[b"".join(groups.picked(jobs, at))])
            for source, at in groups.places_by([traits.source for traits in self.traits]).items()
        ]

    def section(self) -> MixedSection:
        sources: dict[Source, int] = {}
        numbers = {traits: sources.setdefault(traits.source, len(sources)) for traits in dict.fromkeys(self.traits)}
        each = list(map(numbers.__getitem__, self.traits))
        return MixedSection(self.type, list(sources), each, self.group.jobs, groups.ids([self.group]))


class Feed:
    """Records the events of the entry that is being applied. Commands call it on the core thread.

    Invariants: `changes` is empty between entries, and `_head` equals the stored FeedHead.
    """

    def __init__(self, writer: Writer, catalog: Catalog) -> None:
        self._writer = writer
        self._catalog = catalog
        # The feed's size, and the index after which it is complete.
        self._head = FeedHead.read(writer)
        # The current entry's changes, in the order in which they were made.
        self.changes: list[Change | MixedChange] = []

    def begin(self, kept_after: int) -> None:
        """Starts an empty feed. The changes up to the log index `kept_after` count as already dropped."""
        self._save(FeedHead(kept_after, 0))

    def executions(self, changed: Sequence[Group], event_type: int = 0) -> None:
        """Records an event for each execution: `event_type` if it is given, else the change into its current state."""
        found: dict[Source, dict[int, list[Group]]] = {}
        common = (
            {traits.source for traits in self._catalog.traits(groups.count_by_profile(changed))}
            if changed[1:]
            else set()
        )
        for one in changed:
            each = self._catalog.traits_of(groups.profile_ids(one.heads)) if len(common) != 1 else []
            its_type, (source, *others) = event_type or one.status, {traits.source for traits in set(each)} or common
            if others:
                self.changes.append(MixedChange(its_type, one, each))
            else:
                found.setdefault(source, {}).setdefault(its_type, []).append(one)
        for source, by_type in found.items():
            for its_type, alike in by_type.items():
                change = self._change(its_type, source)
                for one in alike:
                    change.executions.append((one, range(one.count)))
                    change.job_columns.append(one.jobs)

    def execution(self, event_type: int, execution_key: bytes, execution_row: bytes) -> None:
        self.executions([columns.of_row(keys.unpack_id(execution_key), execution_row)], event_type)

    def job(self, event_type: int, job_key: bytes, job_row: bytes, skip_reason: int = 0) -> None:
        source = self._catalog.profile(job_row[rows.JOB_PROFILE]).source
        self._change(event_type, source, skip_reason).job_keys.append(job_key)

    def jobs(self, event_type: int, job_keys: Sequence[bytes], job_rows: Iterable[bytes]) -> None:
        groups: defaultdict[Source, list[bytes]] = defaultdict(list)
        profiles = self._catalog.profiles([job_row[rows.JOB_PROFILE] for job_row in job_rows])
        for profile, job_key in zip(profiles, job_keys, strict=True):
            groups[profile.source].append(job_key)
        for source, group in groups.items():
            self._change(event_type, source).job_keys += group

    def skipped(self, job_key: bytes, reason: int) -> None:
        if job_row := self._writer.get(self._writer.tables.jobs, job_key):
            self.job(event_pb2.EVENT_TYPE_JOB_SKIPPED, job_key, job_row, reason)

    def alert(self, event_type: int, alert: alert_pb2.Alert) -> None:
        source = Source(alert.namespace, alert.queue, alert.handler)
        job_keys = [keys.pack_id(alert.job_id)] if alert.job_id else []
        self.changes.append(Change(event_type, source, job_keys=job_keys, alert=alert.SerializeToString()))

    def _change(self, event_type: int, source: Source, skip_reason: int = 0) -> Change:
        """Returns the last change if it has this type, source and skip reason, or else appends a new one.

        An earlier matching change is not reused, because that would reorder events.
        """
        last = self.changes[-1] if self.changes else None
        kind = event_type, source, skip_reason
        if not isinstance(last, Change) or (last.type, last.source, last.skip_reason) != kind:
            last = Change(event_type, source, skip_reason)
            self.changes.append(last)
        return last

    def append(self, index: int, now_ms: int) -> None:
        """Writes the entry's changes as one row, and drops the oldest rows if the feed exceeds its size limit."""
        table = self._writer.tables.feed
        row = feed_rows.pack_row(now_ms, [change.section() for change in self.changes])
        self.changes.clear()
        self._writer.put(table, keys.pack_id(index), row)
        kept_after, size_bytes = self._head
        size_bytes += len(row) + _ROW_OVERHEAD_BYTES
        while size_bytes > KEEP_BYTES:
            cursor = self._writer.cursor(table)
            if not cursor.first():
                raise ImpossibleState("the change feed has a size but no rows")
            key, oldest = cursor.item()
            self._writer.delete(table, key)
            kept_after = max(kept_after, keys.unpack_id(key))
            size_bytes -= len(oldest) + _ROW_OVERHEAD_BYTES
        self._save(FeedHead(kept_after, size_bytes))

    def _save(self, head: FeedHead) -> None:
        self._head = head
        self._writer.put(self._writer.tables.meta, feed_rows.META_FEED, head.pack())
