"""Finds how long a job has been waiting to start, running, or without success: the conditions of timed alert rules."""

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.memory import job_history
from raftsched.state.memory.catalog import Catalog
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1 import alert_pb2, execution_pb2

# The search goes back this far at most. For unfinished executions, it ends after so many finished ones in a row.
MOST_EXAMINED = 500
FINISHED_IN_A_ROW = 16
_HELD = (ExecutionState.LEASED, ExecutionState.RUNNING)
_NEVER_DUE = (execution_pb2.SKIP_REASON_CALENDAR, execution_pb2.SKIP_REASON_UPDATED)


class Since(NamedTuple):
    """The time from which a rule's threshold counts, which may be in the future, and the execution concerned."""

    time_ms: int
    execution: int = 0


class OverdueSearch:
    """Looks at one job. `examined` counts the executions that it has read."""

    def __init__(self, view: View, catalog: Catalog, job_key: bytes, job_row: bytes) -> None:
        self._view = view
        self._catalog = catalog
        self._job_key = job_key
        self._job = rows.JobRow.unpack(job_row)
        self._jitter_ms = catalog.profile(job_row[rows.JOB_PROFILE]).jitter_of(keys.unpack_id(job_key))
        self.examined = 0

    def since(self, kind: int, known: Since | None) -> Since | None:
        """None if no breach can begin before the job changes.

        `known` is an earlier answer. It carries the search beyond its depth, and beyond what retention has removed.
        """
        if self._job.state == rows.JOB_CANCELLED:
            return None
        found = self._without_success(known) if kind == alert_pb2.ALERT_KIND_SILENT else self._unfinished(kind, known)
        oldest = min(found, default=None)
        return oldest and Since(max(oldest.time_ms, self._job.created_ms), oldest.execution)

    def _history(self) -> Iterator[tuple[int, rows.ExecutionRow]]:
        for found in job_history.newest_first(self._view, self._job_key, self._job.last_execution, MOST_EXAMINED):
            self.examined += 1
            yield found

    def _unfinished(self, kind: int, known: Since | None) -> Iterator[Since]:
        if kind == alert_pb2.ALERT_KIND_NEVER_STARTED and self._job.state == rows.JOB_WAITING:
            yield Since(self._job.scheduled_for_ms + self._jitter_ms)
        for number, execution in self._candidates(known):
            if kind == alert_pb2.ALERT_KIND_RUNS_TOO_LONG:
                if execution.status in _HELD:
                    yield Since(execution.leased_ms, number)
            elif execution.status == ExecutionState.PENDING and not execution.attempt:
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

    def _without_success(self, known: Since | None) -> list[Since]:
        """The occurrences since the last success. One that was due before that success counts from its end."""
        job = self._job
        owed: list[Since] = []
        success_ms = 0
        # Skips count from the last success, or from the oldest execution seen if an unseen one may be a success.
        skips_from_ms = 0
        for number, execution in self._history():
            if execution.status == ExecutionState.SUCCEEDED:
                success_ms = skips_from_ms = max(execution.ended_ms, execution.leased_ms)
                break
            is_given_up = execution.status == ExecutionState.CANCELLED or execution.replayed_as == rows.DISCARDED
            if is_given_up and number == job.last_execution and job.state in (rows.JOB_FIRED, rows.JOB_COMPLETED):
                return []
            owed.append(Since(job_history.due_ms(self._catalog, execution), number))
            skips_from_ms = execution.fired_ms if execution.previous else 0
        if owed and known and known.execution and not success_ms:
            owed.append(known)
        if job.state in (rows.JOB_WAITING, rows.JOB_PAUSED):
            owed.append(Since(job.scheduled_for_ms + self._jitter_ms))
        owed += islice(self._skips(skips_from_ms), 1)
        return [Since(max(one.time_ms, success_ms), one.execution) for one in owed]

    def _skips(self, after_ms: int) -> Iterator[Since]:
        cursor = self._view.cursor(self._view.tables.skipped)
        if not cursor.set_range(self._job_key + keys.pack_id(after_ms + 1)):
            return
        for key, value in islice(cursor.iternext(), MOST_EXAMINED):
            if not key.startswith(self._job_key):
                return
            if rows.SkippedRow.unpack(value).reason not in _NEVER_DUE:
                _, first_ms = keys.unpack_pair(key)
                yield Since(first_ms + self._jitter_ms)
