"""Lists a job's occurrences, newest first: whether each scheduled time was run, queued or skipped.

Four sources are merged by scheduled time:

* The chain: the job's executions, each linked to the previous one. Those fired by the schedule are in order of time.
* An index of the executions that are out of order: triggers (manual runs), backfills, replays and runs started by
  upstreams.
* The ranges of skipped ticks.
* The overlap queue, where occurrences wait for the previous run to finish.

A page reads only its own rows, except that it may have to follow the chain past executions whose times are after the
page.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from dataclasses import dataclass
from heapq import merge
from itertools import islice
from typing import NamedTuple

from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.executions import ExecutionRecord, execution_record
from raftsched.state.queries.jobs import JobRecord
from raftsched.state.queries.pages import PAGE_MAX_BYTES
from raftsched.state.queries.search.executions import chain
from raftsched.state.queries.search.progress import Found
from raftsched.store import keys, rows
from raftsched.store.cursors import heads_with_prefix, rows_beyond, seek_before
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader, beyond_gap
from raftsched.store.jobs.declarations import with_prefix
from raftsched.v1 import execution_pb2

# The most executions of the chain that one page reads. The page may then be empty and still have a next position.
MAX_EXAMINED = 2_500
# How many single skipped triggers `range_over` steps over, in search of a range that encloses them.
_MAX_INNER_SKIPS = 100

# The causes of executions that the schedule fired. Other executions are listed from the out-of-order index.
_OF_SCHEDULE = (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE)
_SCHEDULED_FOR = rows.EXECUTION_SCHEDULED_FOR
# The kinds of record. For one scheduled time, an execution takes precedence over a queued occurrence, and that over a
# skip.
_EXECUTION, _QUEUED, _SKIPPED = range(3)


@dataclass(frozen=True, slots=True)
class OccurrenceRecord:
    """One occurrence, or a range of `count` skipped ones that ends at `last_ms`.

    Exactly one of `execution`, `skipped` (a SkipReason) and `queued` is set.
    """

    scheduled_for_ms: int
    last_ms: int
    count: int
    execution: ExecutionRecord | None = None
    skipped: int = 0
    queued: bool = False


class OccurrencePosition(NamedTuple):
    """Where a page starts: at times before `before_ms`, and at this execution of the chain (0 if none is left)."""

    before_ms: int
    execution: int


@dataclass(frozen=True, slots=True)
class OccurrencePage:
    items: list[OccurrenceRecord]
    # None on the last page.
    next: OccurrencePosition | None


def list_occurrences(
    view: View, job: int, *, start_ms: int, position: OccurrencePosition, limit: int
) -> OccurrencePage:
    """Returns up to `limit` occurrences from `start_ms` on and before the position, newest first.

    A skipped range that begins before `start_ms` is included if it reaches that time. A range does not shrink when a
    backfill later runs some of its ticks, so an execution may be listed for a time within it.
    """
    scan = _OccurrenceScan(view, keys.pack_id(job), start_ms, position)
    items: list[OccurrenceRecord] = []
    workers: dict[int, str] = {}
    size_bytes = 0
    before_ms = position.before_ms
    for time_ms, found in scan.by_time():
        if len(items) == limit or size_bytes > PAGE_MAX_BYTES:
            return OccurrencePage(items, OccurrencePosition(before_ms, scan.chain_from))
        item = _merge_records(view, time_ms, found, workers)
        if item is not None:
            items.append(item)
            size_bytes += 200 + (len(item.execution.row.error) if item.execution is not None else 0)
        before_ms = time_ms
        scan.consume(time_ms)
    if scan.stopped:
        return OccurrencePage(items, OccurrencePosition(min(before_ms, scan.reached_ms), scan.chain_from))
    return OccurrencePage(items, None)


# One record of a scheduled time: its kind; the execution's id, the skipped range's first time, or 0; and its row.
_Found = tuple[int, int, bytes]


class _OccurrenceScan:
    """Merges the four sources of a job's occurrences, from newest to oldest, and tracks where the next page starts."""

    def __init__(self, view: View, packed_job: bytes, start_ms: int, position: OccurrencePosition) -> None:
        self._view = view
        self._packed_job = packed_job
        self._start_ms = start_ms
        self._before_ms = position.before_ms
        # The newest execution of the chain that has not been returned yet. The next page starts there.
        self.chain_from = position.execution
        self.examined = 0
        # Whether the scan stopped at MAX_EXAMINED. It is then complete only for times from `reached_ms` on.
        self.stopped = False
        self.reached_ms = position.before_ms
        # For each execution that was read ahead but not yet returned: its scheduled time, and the id to resume at after
        # it.
        self._links: list[tuple[int, int]] = []

    def by_time(self) -> Iterator[tuple[int, list[_Found]]]:
        """Yields each scheduled time with all its records, newest first."""
        merged = heapq.merge(
            self._chain(), self._out_of_order(), self._skips(), self._queue(), key=lambda found: -found[0]
        )
        group: list[_Found] = []
        time_ms = -1
        for found_ms, kind, execution, value in merged:
            if self.stopped and found_ms < self.reached_ms:
                break
            if group and found_ms != time_ms:
                yield time_ms, group
                group = []
            time_ms = found_ms
            group.append((kind, execution, value))
        if group:
            yield time_ms, group

    def consume(self, time_ms: int) -> None:
        """Advances `chain_from`, after the caller has consumed all records from this time on."""
        while self._links and self._links[0][0] >= time_ms:
            self.chain_from = self._links.pop(0)[1]

    def _chain(self) -> Iterator[tuple[int, int, int, bytes]]:
        execution = self.chain_from
        time_ms = self._before_ms
        while execution:
            execution_row = ExecutionReader(self._view).get(keys.pack_id(execution))
            self.examined += 1
            if execution_row is None:
                execution = keys.unpack_id(beyond_gap(self._view, self._packed_job, keys.pack_id(execution)))
                continue
            # The position comes from a client's page token, so it may name an execution of another job.
            if execution_row[rows.EXECUTION_JOB] != self._packed_job:
                return
            previous = keys.unpack_id(execution_row[rows.EXECUTION_PREVIOUS])
            if (
                rows.cause_of(execution_row) not in _OF_SCHEDULE
                or keys.unpack_id(execution_row[_SCHEDULED_FOR]) >= self._before_ms
                or self._ran_ahead(execution, execution_row)
            ):
                self._skip_link(previous)
            else:
                time_ms = keys.unpack_id(execution_row[_SCHEDULED_FOR])
                if time_ms < self._start_ms:
                    return
                self._links.append((time_ms, previous))
                yield time_ms, _EXECUTION, execution, execution_row
            if self.examined >= MAX_EXAMINED:
                self.stopped, self.reached_ms = True, time_ms
                return
            execution = previous

    def _ran_ahead(self, execution: int, execution_row: bytes) -> bool:
        """Whether the tick ran early, while the replicated clock was ahead before a rewind.

        Such an execution is listed from the out-of-order index.
        """
        key = keys.extra_out_of_order(
            self._packed_job, keys.unpack_id(execution_row[_SCHEDULED_FOR]), keys.pack_id(execution)
        )
        return self._view.get(self._view.tables.extras, key) is not None

    def _skip_link(self, previous: int) -> None:
        """Moves the resume position past an execution that another source or an earlier page lists."""
        if self._links:
            self._links[-1] = (self._links[-1][0], previous)
        else:
            self.chain_from = previous

    def _out_of_order(self) -> Iterator[tuple[int, int, int, bytes]]:
        prefix = keys.extra(self._packed_job, keys.EXTRA_OUT_OF_ORDER)
        cursor = self._view.cursor(self._view.tables.extras)
        found = seek_before(cursor, prefix + keys.pack_id(self._before_ms))
        while found and cursor.key().startswith(prefix):
            time_ms, execution = keys.unpack_pair(cursor.key()[len(prefix) :])
            if time_ms < self._start_ms:
                return
            execution_row = ExecutionReader(self._view).get(keys.pack_id(execution))
            if execution_row is not None:
                yield time_ms, _EXECUTION, execution, execution_row
            found = cursor.prev()

    def _skips(self) -> Iterator[tuple[int, int, int, bytes]]:
        spanning = range_over(self._view, self._packed_job, self._start_ms)
        from_ms = spanning.scheduled_for_ms if spanning else self._start_ms
        for time_ms, value in skips_before(self._view, self._packed_job, self._before_ms):
            row = rows.SkippedRow.unpack(value)
            if time_ms < from_ms:
                return
            # If a backfill has run the range's first tick, the range and that execution have the same time, and only
            # one record is listed for each time. The range is sorted 1 ms later, so that both are listed.
            is_backfilled = row.count > 1 and self._has_out_of_order(time_ms)
            if row.last_scheduled_for_ms >= self._start_ms and time_ms + is_backfilled < self._before_ms:
                yield time_ms + is_backfilled, _SKIPPED, time_ms, value

    def _has_out_of_order(self, time_ms: int) -> bool:
        prefix = keys.extra_out_of_order(self._packed_job, time_ms, b"")
        return any(with_prefix(self._view, self._view.tables.extras, prefix))

    def _queue(self) -> Iterator[tuple[int, int, int, bytes]]:
        for time_ms in sorted(queued_ms(self._view, self._packed_job), reverse=True):
            if self._start_ms <= time_ms < self._before_ms:
                yield time_ms, _QUEUED, 0, b""


def recent_runs(view: View, job: JobRecord, count: int) -> list[Found | rows.SkippedRow]:
    """Returns the newest `count` executions and skipped ranges, which job lists show as a short history.

    They are merged by time. An execution's time is when it fired.
    """
    # `chain` yields an item without a row for each gap that retention has left in the job's history. At worst a gap
    # precedes each execution, so twice as many items are read.
    links = islice(chain(view, job.id, job.row.last_execution), 2 * count)
    executions: Iterator[Found | rows.SkippedRow] = ((execution, row) for execution, row, _ in links if row is not None)
    skips = (rows.SkippedRow.unpack(value) for _, value in skips_before(view, keys.pack_id(job.id), keys.MAX_ID))
    return list(islice(merge(skips, executions, key=_run_time_ms, reverse=True), count))


def _run_time_ms(run: Found | rows.SkippedRow) -> int:
    if isinstance(run, rows.SkippedRow):
        return run.last_scheduled_for_ms
    _, execution_row = run
    return rows.number_at(execution_row, rows.EXECUTION_FIRED_MS)


def skips_before(view: View, packed_job: bytes, time_ms: int) -> Iterator[tuple[int, bytes]]:
    """Yields the first time and the row of each skipped range that begins before `time_ms`, newest first."""
    for key, value in rows_beyond(view.cursor(view.tables.skipped), packed_job + keys.pack_id(time_ms), backwards=True):
        if not key.startswith(packed_job):
            return
        yield keys.unpack_id(key[keys.ID_BYTES :]), value


def range_over(view: View, packed_job: bytes, time_ms: int) -> OccurrenceRecord | None:
    """Returns the skipped range that begins before `time_ms` and includes that time, or None."""
    for first_ms, value in islice(skips_before(view, packed_job, time_ms), _MAX_INNER_SKIPS):
        row = rows.SkippedRow.unpack(value)
        if row.last_scheduled_for_ms >= time_ms:
            return OccurrenceRecord(first_ms, row.last_scheduled_for_ms, row.count, skipped=row.reason)
        # The only records that can lie inside a range are single skipped triggers. Any other record that ends before
        # `time_ms` shows that no earlier range reaches that time.
        if row.count > 1 or row.reason in (execution_pb2.SKIP_REASON_UPSTREAM, execution_pb2.SKIP_REASON_NOT_NEEDED):
            break
    return None


def has_missed_deadline(view: View, row: rows.ExecutionRow) -> bool:
    """Whether the execution was cancelled, and recorded as skipped, for not starting by its `start_deadline`."""
    is_tick, reason = row.cause in _OF_SCHEDULE, execution_pb2.SKIP_REASON_START_DEADLINE
    has_deadline = is_tick or row.cause == execution_pb2.EXECUTION_CAUSE_TRIGGER
    if row.status != ExecutionState.CANCELLED or row.attempt or not has_deadline:
        return False
    if (value := view.get(view.tables.skipped, keys.skipped(row.job, row.scheduled_for_ms))) is not None:
        return rows.SkippedRow.unpack(value).reason == reason
    spanning = range_over(view, keys.pack_id(row.job), row.scheduled_for_ms) if is_tick else None
    return spanning is not None and spanning.skipped == reason


def queued_ms(view: View, packed_job: bytes) -> list[int]:
    """Returns the scheduled times of the occurrences in a job's overlap queue."""
    prefix = keys.extra(packed_job, keys.EXTRA_WAITING)
    found = heads_with_prefix(view.cursor(view.tables.extras), prefix, rows.WAITING.size)
    return [rows.WAITING.unpack(head)[0] for _, head in found]


def _merge_records(view: View, time_ms: int, found: list[_Found], workers: dict[int, str]) -> OccurrenceRecord | None:
    """Reduces the records of one scheduled time to a single occurrence.

    The newest execution wins. If it was cancelled before it started, the skip record with the reason wins instead.
    Returns None if that record is a range that begins earlier, and so is listed at another time.
    """
    executions = [(number, value) for kind, number, value in found if kind == _EXECUTION]
    skips = [rows.SkippedRow.unpack(value) for kind, _, value in found if kind == _SKIPPED]
    if executions:
        number, value = max(executions)
        is_plain = not skips and _never_started(value) and rows.cause_of(value) in _OF_SCHEDULE
        if is_plain and range_over(view, value[rows.EXECUTION_JOB], time_ms):
            return None
        if not skips or (skips[0].count == 1 and not _never_started(value)):
            return OccurrenceRecord(time_ms, time_ms, 1, execution_record(view, number, value, workers))
    elif any(kind == _QUEUED for kind, _, _ in found):
        return OccurrenceRecord(time_ms, time_ms, 1, queued=True)
    if not skips:
        return None
    first_ms = next(first_ms for kind, first_ms, _ in found if kind == _SKIPPED)
    return OccurrenceRecord(first_ms, skips[0].last_scheduled_for_ms, skips[0].count, skipped=skips[0].reason)


def _never_started(execution_row: bytes) -> bool:
    is_cancelled = execution_row[rows.EXECUTION_STATUS] == ExecutionState.CANCELLED
    return is_cancelled and not any(execution_row[rows.EXECUTION_ATTEMPT])
