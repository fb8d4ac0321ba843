"""Reads the change feed, the stored record of recent changes to jobs and executions, for the API call WatchEvents.

The feed has one row for each log entry that changed something. A row consists of sections, and each section becomes one
event about jobs or executions of one namespace, queue and handler.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import cast

from raftsched.model.alert_words import add_text
from raftsched.model.errors import FeedPositionLost
from raftsched.state.queries.jobs import DEFAULT_NAME, jobs_of_name
from raftsched.store import id_columns, keys
from raftsched.store.environment import View
from raftsched.store.jobs import names as job_names
from raftsched.store.records import feed_rows
from raftsched.store.records.feed_rows import FeedHead, Section
from raftsched.v1 import event_pb2, execution_pb2

# A batch ends after this many stored bytes. The events of one log entry are never split between batches.
BATCH_BYTES = 256 << 10


@dataclass(frozen=True, slots=True)
class FeedFilter:
    """The events that a reader wants. An empty field matches everything."""

    types: frozenset[int] = frozenset()
    namespace: str = ""
    queue: str = ""
    handler: str = ""
    jobs: frozenset[int] = frozenset()
    counts_only: bool = False
    # Any job that later takes one of these names is added to `jobs`.
    names: frozenset[str] = frozenset()

    def matches(self, section: Section) -> bool:
        return (
            (not self.types or section.type in self.types)
            and self.namespace in ("", section.source.namespace)
            and self.queue in ("", section.source.queue)
            and self.handler in ("", section.source.handler)
        )


def with_successors(view: View, wanted: FeedFilter) -> FeedFilter:
    """Returns the filter, with further jobs for each of its `names` that has passed to a job that is not in it yet.

    The name's earlier jobs stay in the filter, so that their deletion is reported too.
    """
    namespace, joining = wanted.namespace or DEFAULT_NAME, set[int]()
    for name in wanted.names:
        if (packed_job := job_names.current_job(view, namespace, name)) and keys.unpack_id(
            packed_job
        ) not in wanted.jobs:
            joining |= jobs_of_name(view, namespace, name)
    return replace(wanted, jobs=wanted.jobs | joining) if joining else wanted


def rows_after(view: View, index: int) -> Iterator[tuple[int, bytes]]:
    """Yields the log index and feed row of each entry after `index`. Raises FeedPositionLost."""
    check_position(view, index)
    cursor = view.cursor(view.tables.feed)
    if cursor.set_range(keys.pack_id(index + 1)):
        for key, row in cursor.iternext():
            yield keys.unpack_id(key), row


def check_position(view: View, index: int) -> None:
    """Raises FeedPositionLost unless the feed has every change after the index."""
    kept_after = FeedHead.read(view).kept_after
    if index < kept_after:
        raise FeedPositionLost(
            f"The feed now starts after index {kept_after}, so events after index {index} are missing."
            " Read the present state again, and watch from there.",
            kept_after=str(kept_after),
        )


def read_batch(view: View, after_index: int, wanted: FeedFilter) -> event_pb2.WatchEventsResponse:
    """Returns the next events after `after_index`, with the index to resume from. Raises FeedPositionLost."""
    batch = event_pb2.WatchEventsResponse(index=max(after_index, view.state().applied_index))
    budget_bytes = BATCH_BYTES
    for index, row in rows_after(view, after_index):
        for section in filter(wanted.matches, feed_rows.sections_of(row)):
            _add_event(batch, index, feed_rows.time_of(row), section, wanted)
        budget_bytes -= len(row)
        if budget_bytes <= 0:
            batch.index = index
            break
    return batch


def _add_event(
    batch: event_pb2.WatchEventsResponse, index: int, time_ms: int, section: Section, wanted: FeedFilter
) -> None:
    if wanted.jobs:
        if wanted.jobs.isdisjoint(id_columns.unpack_ids(section.jobs)):
            return
        ranges = _ranges_among(section, wanted.jobs)
        count = len(ranges)
    else:
        ranges = [] if wanted.counts_only else _ranges(section)
        count = len(section.jobs) // keys.ID_BYTES
    event = batch.events.add(index=index, count=count)
    event.type = cast("event_pb2.EventType", section.type)
    event.skip_reason = cast("execution_pb2.SkipReason", section.skip_reason)
    event.namespace, event.queue, event.handler = section.source
    event.time.FromMilliseconds(time_ms)
    if not wanted.counts_only:
        for job, execution, length in ranges:
            event.ids.add(job_id=job, execution_id=execution, count=length)
    if section.alert:
        event.alert.ParseFromString(section.alert)
        add_text(event.alert)


def _ranges_among(section: Section, jobs: frozenset[int]) -> list[tuple[int, int, int]]:
    return [
        (job, first and first + offset, 1)
        for first, column in section.pieces()
        for offset, job in enumerate(id_columns.unpack_ids(column))
        if job in jobs
    ]


def _ranges(section: Section) -> list[tuple[int, int, int]]:
    """Returns the section's ids as ranges (first job, first execution, count), merging consecutive ids."""
    ranges: list[tuple[int, int, int]] = []
    following = None
    for execution, column in section.pieces():
        for job, count in feed_rows.consecutive(column):
            if (job, execution) == following:
                first_job, first_execution, before = ranges.pop()
                ranges.append((first_job, first_execution, before + count))
            else:
                ranges.append((job, execution, count))
            execution = execution and execution + count
            following = (job + count, execution)
    return ranges
