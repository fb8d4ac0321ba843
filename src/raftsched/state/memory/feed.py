"""Gathers the changes of the entry that is being applied, and appends them to the change feed as one row."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import groupby

from raftsched.model.errors import ImpossibleState
from raftsched.state.memory.catalog import Catalog
from raftsched.store import execution_columns as columns
from raftsched.store import feed_rows, keys, rows
from raftsched.store.execution_columns import Segment
from raftsched.store.feed_rows import Block, FeedHead, Source
from raftsched.store.writer import Writer
from raftsched.v1 import alert_pb2, event_pb2

# The oldest rows go when the feed is larger. An execution of a hot bucket takes 10 bytes, one that runs alone 300.
KEEP_BYTES = 32 << 20
# The space that LMDB needs for a row beside its value.
_ROW_OVERHEAD_BYTES = 24


@dataclass(slots=True)
class Change:
    """A block that is still being gathered. It has either `job_keys` or `segments`."""

    type: int
    source: Source
    skip_reason: int = 0
    job_keys: list[bytes] = field(default_factory=list)
    segments: list[Segment] = field(default_factory=list)
    alert: bytes = b""

    @property
    def jobs(self) -> bytes:
        """A column of the jobs' ids."""
        return b"".join(self.job_keys or [one.jobs for one in self.segments])

    def block(self) -> Block:
        runs = keys.pack_ids([number for first, end in columns.spans(self.segments) for number in (first, end - first)])
        return Block(self.type, self.source, self.jobs, runs, self.skip_reason, self.alert)


class Feed:
    """Records nothing before level 2. `changes` holds those of the present entry, in the order they were made."""

    def __init__(self, writer: Writer, catalog: Catalog, *, is_on: bool) -> None:
        self._writer = writer
        self._catalog = catalog
        self._is_on = is_on
        self._head = FeedHead.read(writer)
        self.changes: list[Change] = []

    def begin(self, kept_after: int) -> None:
        """Starts recording. Changes up to the index `kept_after` count as no longer kept."""
        self._is_on = True
        self._save(FeedHead(kept_after, 0))

    def executions(self, segments: Sequence[Segment], event_type: int = 0) -> None:
        """Records that executions have entered their present states, or else an event of the given type."""
        if not self._is_on:
            return
        for source, parts in self.by_source(segments).items():
            by_type: dict[int, list[Segment]] = {}
            for one in parts:
                by_type.setdefault(event_type or one.status, []).append(one)
            for found_type, alike in by_type.items():
                self._change(found_type, source).segments += alike

    def by_source(self, segments: Sequence[Segment]) -> dict[Source, list[Segment]]:
        """Groups executions by their namespace, queue and handler."""
        sources = [traits.source for traits in self._catalog.traits(columns.tally(segments))]
        if sources and sources.count(sources[0]) == len(sources):
            return {sources[0]: list(segments)}
        groups: dict[Source, list[Segment]] = {}
        for one in segments:
            for source, part in self._by_source(one):
                groups.setdefault(source, []).append(part)
        return groups

    def _by_source(self, one: Segment) -> list[tuple[Source, Segment]]:
        profiles = one.profile_keys()
        if profiles.count(profiles[0]) == len(profiles):
            return [(self._catalog.profile(profiles[0]).source, one)]
        parts, first = [], one.first
        for source, alike in groupby(self._sources(profiles)):
            end = first + len(list(alike))
            parts.append((source, one.part(first, end)))
            first = end
        return parts

    def _sources(self, profiles: Sequence[bytes]) -> Iterable[Source]:
        known = {key: self._catalog.profile(key).source for key in dict.fromkeys(profiles)}
        return map(known.__getitem__, profiles)

    def execution(self, event_type: int, execution_key: bytes, execution_row: bytes) -> None:
        self.executions([columns.of_row(keys.unpack_id(execution_key), execution_row)], event_type)

    def job(self, event_type: int, job_key: bytes, job_row: bytes, skip_reason: int = 0) -> None:
        if self._is_on:
            source = self._catalog.profile(job_row[rows.JOB_PROFILE]).source
            self._change(event_type, source, skip_reason).job_keys.append(job_key)

    def jobs(self, event_type: int, job_keys: Sequence[bytes], job_rows: Iterable[bytes]) -> None:
        if not self._is_on:
            return
        groups: dict[Source, list[bytes]] = {}
        start = 0
        for source, alike in groupby(self._sources([job_row[rows.JOB_PROFILE] for job_row in job_rows])):
            end = start + len(list(alike))
            groups.setdefault(source, []).extend(job_keys[start:end])
            start = end
        for source, group in groups.items():
            self._change(event_type, source).job_keys += group

    def skipped(self, job_key: bytes, reason: int) -> None:
        if self._is_on and (job_row := self._writer.get(self._writer.tables.jobs, job_key)):
            self.job(event_pb2.EVENT_TYPE_JOB_SKIPPED, job_key, job_row, reason)

    def alert(self, event_type: int, alert: alert_pb2.Alert) -> None:
        source = Source(alert.namespace, alert.queue, alert.handler)
        job_keys = [keys.pack_id(alert.job_id)] if alert.job_id else []
        self.changes.append(Change(event_type, source, job_keys=job_keys, alert=alert.SerializeToString()))

    def _change(self, event_type: int, source: Source, skip_reason: int = 0) -> Change:
        """The last change if it is of this kind, or else a new one. Joining an earlier one would reorder events."""
        last = self.changes[-1] if self.changes else None
        if last is None or (last.type, last.source, last.skip_reason) != (event_type, source, skip_reason):
            last = Change(event_type, source, skip_reason)
            self.changes.append(last)
        return last

    def append(self, index: int, now_ms: int) -> None:
        """Writes the entry's changes, and removes the oldest rows to make room."""
        table = self._writer.tables.feed
        row = feed_rows.pack_row(now_ms, [change.block() for change in self.changes])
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
