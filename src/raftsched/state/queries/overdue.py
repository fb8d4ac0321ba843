"""Evaluates the time-based alert rules for one job: NEVER_STARTED, RUNS_TOO_LONG and SILENT (no recent success).

The search returns the time since which the job has been waiting to start, running, or without a success. The caller
compares that time with the rule's threshold. A dependent job has no schedule of its own to be late for, so the search
also covers its ancestors: its upstreams, their upstreams and so on. A root is an ancestor without upstreams.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from itertools import chain, islice
from typing import NamedTuple

from raftsched.model.dag import Rule
from raftsched.model.transitions import IN_FLIGHT, TERMINAL, ExecutionState
from raftsched.state.memory import job_history
from raftsched.state.memory.catalog import Catalog
from raftsched.state.memory.job_history import MAX_EXAMINED
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import heads_with_prefix
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import dormancy, job_table
from raftsched.store.jobs.dependency_rows import Wait
from raftsched.v1 import alert_pb2, execution_pb2

# The search reads at most MAX_EXAMINED executions of a job. A search for unfinished executions also stops after
# FINISHED_IN_A_ROW consecutive finished ones.
FINISHED_IN_A_ROW = 16
# The most ancestors of a dependent job that are examined.
MAX_ANCESTORS = 64
_MAX_EXAMINED_IN_TOTAL = 4 * MAX_EXAMINED
_NEVER_DUE = (
    execution_pb2.SKIP_REASON_CALENDAR,
    execution_pb2.SKIP_REASON_UPDATED,
    execution_pb2.SKIP_REASON_NOT_NEEDED,
)
# The skip reasons of ticks that should have run. Ticks that a calendar or an update removed were never due.
_MISSED_REASONS = frozenset(execution_pb2.SkipReason.values()).difference(_NEVER_DUE)
# The skip reasons that count as a failure to start.
_NOT_STARTED_REASONS = frozenset({execution_pb2.SKIP_REASON_START_DEADLINE, execution_pb2.SKIP_REASON_UPSTREAM})
_TICKS = (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE, execution_pb2.EXECUTION_CAUSE_TRIGGER)


class Since(NamedTuple):
    """The time from which a rule's threshold counts, possibly in the future, and the execution concerned, or 0."""

    time_ms: int
    execution: int = 0


class _HistoryPosition(NamedTuple):
    """A position in a job's history. Only executions after `execution` and skips after `time_ms` count."""

    execution: int = 0
    time_ms: int = 0


class OverdueSearch:
    """Searches the history of one job and of its ancestors. `examined` counts the rows read.

    Each ancestor has its own OverdueSearch, whose reads are added to the `examined` of the original search.
    """

    def __init__(
        self, view: View, catalog: Catalog, packed_job: bytes, job_row: bytes, downstream: "OverdueSearch | None" = None
    ) -> None:
        self._view = view
        self._catalog = catalog
        self._packed_job = packed_job
        self._job = rows.JobRow.unpack(job_row)
        profile = catalog.profile(job_row[rows.JOB_PROFILE])
        self._jitter_ms = profile.jitter_of(keys.unpack_id(packed_job))
        # An error step is not expected to run after its ancestors. It is due only once a failure has started it.
        follows_ancestors = profile.message.dependency_rule not in (0, Rule.ANY_FAILED)
        wait = view.get(view.tables.waits, packed_job) if follows_ancestors else None
        self._wait = None if wait is None else Wait.unpack(wait)
        self._downstream = downstream
        self.examined = 0

    @property
    def awaits_upstreams(self) -> bool:
        """Whether the result may change because of an upstream, even if this job does not change."""
        return self._wait is not None and self._job.state not in (rows.JOB_FIRED, rows.JOB_CANCELLED)

    def since(self, kind: int, known: Since | None, *, is_open: bool = False) -> Since | None:
        """Returns since when the condition of this alert kind has been true, or from when it will be.

        Returns None if time alone cannot make it true, as for a job that has nothing due or running.

        `known` is the result of an earlier search of this job. It keeps the condition true when this search can no
        longer find the run that made it true: that run may now lie beyond MAX_EXAMINED, or retention may have removed
        its record. `is_open` says that `known` has raised an alert that is still open.
        """
        if self._job.state == rows.JOB_CANCELLED:
            return None
        found: Iterable[Since]
        if kind == alert_pb2.ALERT_KIND_SILENT:
            found = self._without_success(known)
        elif kind == alert_pb2.ALERT_KIND_NEVER_STARTED:
            found = chain(self._unfinished(kind, known), self._without_execution(known if is_open else None))
        else:
            found = self._unfinished(kind, known)
        oldest = min(found, default=None)
        return oldest and Since(max(oldest.time_ms, self._job.created_ms), oldest.execution)

    @property
    def _is_dormant(self) -> bool:
        """Nobody has asked for such a pause, so it excuses no delay."""
        return self._job.state == rows.JOB_PAUSED and dormancy.is_dormant(self._view, keys.unpack_id(self._packed_job))

    def _history(self) -> Iterator[tuple[int, rows.ExecutionRow]]:
        for found in job_history.newest_first(self._view, self._packed_job, self._job.last_execution, MAX_EXAMINED):
            (self._downstream or self).examined += 1
            yield found

    def _unfinished(self, kind: int, known: Since | None) -> Iterator[Since]:
        if kind == alert_pb2.ALERT_KIND_NEVER_STARTED and (self._job.state == rows.JOB_WAITING or self._is_dormant):
            yield Since(self._job.scheduled_for_ms + self._jitter_ms)
        for number, execution in self._candidates(known):
            if kind == alert_pb2.ALERT_KIND_RUNS_TOO_LONG:
                if execution.status in IN_FLIGHT:
                    yield Since(execution.leased_ms, number)
            elif execution.status in (ExecutionState.PENDING, ExecutionState.SNOOZED) and not execution.attempt:
                yield Since(job_history.due_ms(self._catalog, execution), number)

    def _candidates(self, known: Since | None) -> Iterator[tuple[int, rows.ExecutionRow]]:
        if known and (execution_row := ExecutionReader(self._view).get(keys.pack_id(known.execution))):
            yield known.execution, rows.ExecutionRow.unpack(execution_row)
        finished = 0
        for number, execution in self._history():
            finished = finished + 1 if execution.status in TERMINAL else 0
            if finished == FINISHED_IN_A_ROW:
                return
            yield number, execution

    def _without_execution(self, alerted: Since | None) -> list[Since]:
        """Returns the occurrences that should have started but have no execution.

        They are in the overlap queue, were skipped, or wait for an upstream that is late.
        """
        missed = list(self._queued())
        if self._wait is None and not any(self._skips(0, _MISSED_REASONS)):
            return missed
        start, leased_ms = self._newest(lambda execution: execution.attempt > 0)
        missed += islice(self._skips(start.time_ms, _NOT_STARTED_REASONS), 1)
        if self._wait is None:
            return missed
        if alerted is not None and leased_ms < alerted.time_ms:
            missed.append(alerted)
        if not self.awaits_upstreams or (leased_ms and not self._wait.recurring):
            return missed
        late_ms = [time_ms for one in self._ancestors for time_ms in one._unstarted_ms(start)]
        if self._wait.recurring:
            return [*missed, *map(Since, late_ms)]
        if self._job.state == rows.JOB_UPSTREAM_FAILED:
            late_ms.append(0)
        return [*missed, *(Since(max(time_ms, self._roots_due_ms())) for time_ms in late_ms)]

    def _queued(self) -> Iterator[Since]:
        """Yields the first occurrence in the overlap queue, if it is a tick or a trigger and the job is not paused."""
        prefix = keys.extra(self._packed_job, keys.EXTRA_WAITING)
        cursor = self._view.cursor(self._view.tables.extras)
        for _, value in islice(heads_with_prefix(cursor, prefix, rows.WAITING.size), 1):
            scheduled_for_ms, cause, _ = rows.WAITING.unpack_from(value)
            pause = self._view.get(self._view.tables.extras, keys.extra(self._packed_job, keys.EXTRA_COMPLETED_PAUSE))
            if cause & rows.CAUSE_BITS in _TICKS and self._job.state != rows.JOB_PAUSED and pause is None:
                yield Since(scheduled_for_ms + self._jitter_ms)

    def _newest(self, is_wanted: Callable[[rows.ExecutionRow], bool]) -> tuple[_HistoryPosition, int]:
        """Returns the position and the lease time of the newest execution that `is_wanted` accepts.

        If there is none, returns the position at which the search ended, and 0.
        """
        position = _HistoryPosition(self._job.last_execution)
        for number, execution in self._history():
            if is_wanted(execution):
                return _HistoryPosition(
                    number, max(execution.fired_ms, execution.scheduled_for_ms)
                ), execution.leased_ms
            position = _HistoryPosition(execution.previous, execution.fired_ms if execution.previous else 0)
        return position, 0

    def _without_success(self, known: Since | None) -> list[Since]:
        """Returns the due times of the job's occurrences that have not succeeded since its last success.

        A due time before the end of that success is replaced by that end.
        """
        job = self._job
        missed: list[Since] = []
        success_ms = 0
        # Only skips after the last success count. If the search ends before it finds a success, only skips after the
        # oldest execution read count, because a success that was not read may have followed the earlier skips.
        position = _HistoryPosition(job.last_execution)
        for number, execution in self._history():
            if execution.status == ExecutionState.SUCCEEDED:
                success_ms = max(execution.ended_ms, execution.leased_ms)
                position = _HistoryPosition(number, success_ms)
                break
            is_last = number == job.last_execution and job.state in (rows.JOB_FIRED, rows.JOB_COMPLETED)
            if is_last and self._is_abandoned(execution):
                return []
            missed.append(Since(job_history.due_ms(self._catalog, execution), number))
            position = _HistoryPosition(execution.previous, execution.fired_ms if execution.previous else 0)
        if missed and known and known.execution and not success_ms:
            missed.append(known)
        if job.state in (rows.JOB_WAITING, rows.JOB_PAUSED):
            missed.append(Since(job.scheduled_for_ms + self._jitter_ms))
        missed += islice(self._skips(position.time_ms, _MISSED_REASONS), 1)
        if self._wait is not None and self._wait.recurring:
            missed += self._ticks_of_roots(position, known)
        elif self._wait is not None and not success_ms and (missed or self.awaits_upstreams):
            missed.append(Since(self._roots_due_ms()))
        return [Since(max(one.time_ms, success_ms), one.execution) for one in missed]

    def _is_abandoned(self, execution: rows.ExecutionRow) -> bool:
        """Whether a user cancelled or discarded the execution. A cancellation by the start deadline does not count."""
        if execution.status != ExecutionState.CANCELLED:
            return execution.replayed_as == rows.DISCARDED
        return not any(self._skips(execution.scheduled_for_ms - 1, _NOT_STARTED_REASONS))

    def _skips(self, after_ms: int, reasons: frozenset[int]) -> Iterator[Since]:
        cursor = self._view.cursor(self._view.tables.skipped)
        if not cursor.set_range(self._packed_job + keys.pack_id(after_ms + 1)):
            return
        for key, value in islice(cursor.iternext(), MAX_EXAMINED):
            if not key.startswith(self._packed_job):
                return
            if rows.SkippedRow.unpack(value).reason in reasons:
                _, first_ms = keys.unpack_pair(key)
                yield Since(first_ms + self._jitter_ms)

    @cached_property
    def _ancestors(self) -> "list[OverdueSearch]":
        """One OverdueSearch for each of up to MAX_ANCESTORS ancestors, found depth first so that a root is reached
        early.

        If the limit is reached before a root is found, the workflow's first step is added, to stand in for a root.
        """
        found: dict[bytes, OverdueSearch] = {}
        stack = id_columns.split_ids(self._wait.upstreams) if self._wait else []
        while stack and len(found) < MAX_ANCESTORS:
            if (packed_job := stack.pop()) not in found and (one := self._search_ancestor(packed_job)):
                found[packed_job] = one
                stack += id_columns.split_ids(one._wait.upstreams) if one._wait else ()
        first = self._view.get(self._view.tables.extras, keys.extra(self._packed_job, keys.EXTRA_WORKFLOW))
        if first and stack and all(one._wait for one in found.values()) and (one := self._search_ancestor(first)):
            found[first] = one
        return list(found.values())

    def _search_ancestor(self, packed_job: bytes) -> "OverdueSearch | None":
        self.examined += 1
        job_row = job_table.get(self._view, packed_job)
        return None if job_row is None else OverdueSearch(self._view, self._catalog, packed_job, job_row, self)

    def _roots_due_ms(self) -> int:
        """Returns when a one-off dependent job is due: at the latest due time among its roots.

        If its rule needs only one upstream's success, it is due at the earliest of these times instead.
        """
        times_ms = [one._job.scheduled_for_ms + one._jitter_ms for one in self._ancestors if one._wait is None]
        needs_one = self._wait is not None and self._wait.rule == Rule.ANY_SUCCESS
        return (min if needs_one else max)(times_ms, default=0)

    def _ticks_of_roots(self, after: _HistoryPosition, known: Since | None) -> Iterator[Since]:
        """Yields the due times of the roots' ticks after a position in this job's history.

        A recurring dependent job should run for each of these ticks, even if the root skipped it or has not fired it
        yet.
        """
        after = after._replace(time_ms=max(after.time_ms, self._job.created_ms - 1))
        for root in self._ancestors:
            if root._wait is not None or not root._job.schedule:
                continue
            if root._job.state in (rows.JOB_WAITING, rows.JOB_PAUSED):
                yield Since(root._job.scheduled_for_ms + root._jitter_ms)
            yield from islice(root._skips(after.time_ms, _MISSED_REASONS), 1)
            executions = list(root._executions_after(after.execution, self))
            yield from (Since(job_history.due_ms(self._catalog, one)) for one in executions if one.cause in _TICKS)
            is_cut_off = bool(executions) and executions[-1].previous > after.execution
            if is_cut_off and known is not None and known.time_ms >= after.time_ms:
                yield known

    def _executions_after(self, after: int, downstream: "OverdueSearch") -> Iterator[rows.ExecutionRow]:
        """Yields this ancestor's executions with ids above `after` that fired since the downstream job was created."""
        for number, execution in self._history():
            if number <= after or execution.fired_ms < downstream._job.created_ms:
                return
            yield execution
            if downstream.examined > _MAX_EXAMINED_IN_TOTAL:
                return

    def _unstarted_ms(self, after: _HistoryPosition) -> Iterator[int]:
        """Yields the due times of this ancestor's occurrences that are waiting to start or have missed their start.

        `after` is the position of the downstream job's last start. Executions and skips from before it are ignored.
        """
        if (self._downstream or self).examined > _MAX_EXAMINED_IN_TOTAL:
            return
        for one in self._unfinished(alert_pb2.ALERT_KIND_NEVER_STARTED, None):
            if not 0 < one.execution <= after.execution:
                yield one.time_ms
        start, _ = self._newest(lambda execution: execution.attempt > 0)
        yield from (
            one.time_ms for one in islice(self._skips(max(start.time_ms, after.time_ms), _NOT_STARTED_REASONS), 1)
        )
