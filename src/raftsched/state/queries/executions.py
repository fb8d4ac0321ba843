"""Reads of executions: one by id, a job's history, its skipped occurrences, and the dead letters of a namespace."""

from dataclasses import dataclass
from typing import NamedTuple

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ExecutionNotFound, NoResult, StoreCorrupt
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.jobs import get_profile, interned_id
from raftsched.state.queries.pages import PAGE_MAX_BYTES, Page
from raftsched.store import attempt_rows, keys, rows
from raftsched.store.environment import View
from raftsched.store.executions import ExecutionReader, beyond_gap
from raftsched.v1 import execution_pb2

# How the newest attempt ended, or that it has not: for states in which it is not written among the attempts.
_NEWEST_OUTCOME = {
    int(ExecutionState.SUCCEEDED): execution_pb2.ATTEMPT_OUTCOME_SUCCEEDED,
    int(ExecutionState.LEASED): execution_pb2.ATTEMPT_OUTCOME_UNSPECIFIED,
    int(ExecutionState.RUNNING): execution_pb2.ATTEMPT_OUTCOME_UNSPECIFIED,
}


@dataclass(frozen=True, slots=True)
class ExecutionRecord:
    """An execution with the name of the worker that holds or held its newest lease, empty before the first."""

    id: int
    row: rows.ExecutionRow
    worker: str


@dataclass(frozen=True, slots=True)
class SkippedRecord:
    """Occurrences of a job that did not run, from `scheduled_for_ms` to `row.last_scheduled_for_ms`."""

    scheduled_for_ms: int
    row: rows.SkippedRow


@dataclass(frozen=True, slots=True)
class DeadLetterRecord:
    """A dead letter, with what an operator wants to know of its job."""

    execution: ExecutionRecord
    dead_ms: int
    profile: command_pb2.Profile
    job_name: str


class DeadLetterPosition(NamedTuple):
    """Where a page of dead letters ended."""

    dead_ms: int
    execution: int


def get_execution(view: View, execution: int) -> ExecutionRecord | None:
    """The execution with this id."""
    execution_row = ExecutionReader(view).get(keys.pack_id(execution))
    return execution_record(view, execution, execution_row, {}) if execution_row is not None else None


def attempts_of(view: View, record: ExecutionRecord) -> list[attempt_rows.AttemptRow]:
    """The newest attempts of an execution, oldest first; the one that is under way or has succeeded is the last."""
    execution_key, row = keys.pack_id(record.id), record.row
    found = []
    cursor = view.cursor(view.tables.attempts)
    if cursor.set_range(execution_key):
        for key, value in cursor.iternext():
            if not key.startswith(execution_key):
                break
            found.append(attempt_rows.AttemptRow.unpack(value))
    outcome = _NEWEST_OUTCOME.get(row.status)
    if outcome is not None:
        newest = attempt_rows.AttemptRow(
            row.attempt, outcome, row.leased_ms, row.started_ms, row.ended_ms, record.worker, error_class="", error=""
        )
        found.append(newest)
    return found


def get_result(view: View, execution: int) -> bytes:
    """What the handler of this execution returned. Raises ExecutionNotFound or NoResult."""
    execution_row = ExecutionReader(view).get(keys.pack_id(execution))
    if execution_row is None:
        raise ExecutionNotFound(field="execution_id", execution_id=str(execution))
    status = ExecutionState(execution_row[rows.EXECUTION_STATUS])
    if status is not ExecutionState.SUCCEEDED:
        raise NoResult(
            f"The execution is {status.name}; only one that has succeeded has a result.",
            field="execution_id",
            execution_id=str(execution),
        )
    return view.get(view.tables.results, keys.pack_id(execution)) or b""


def list_executions(
    view: View, job: int, *, newest: int, limit: int, max_bytes: int = PAGE_MAX_BYTES
) -> Page[ExecutionRecord, int]:
    """The executions of a job from `newest` on, each followed by the one before it. `next` is the first not given.

    Dead letters are among them that are kept longer than what came after.
    """
    items: list[ExecutionRecord] = []
    workers: dict[int, str] = {}
    size_bytes = 0
    job_key = keys.pack_id(job)
    execution = newest
    while execution:
        if len(items) == limit:
            return Page(items, execution, len(items), size_bytes)
        execution_row = ExecutionReader(view).get(keys.pack_id(execution))
        if execution_row is None:
            execution = keys.unpack_id(beyond_gap(view, job_key, keys.pack_id(execution)))
            continue
        if execution_row[rows.EXECUTION_JOB] != job_key:
            break
        if items and size_bytes + len(execution_row) > max_bytes:
            return Page(items, execution, len(items), size_bytes)
        items.append(execution_record(view, execution, execution_row, workers))
        size_bytes += len(execution_row)
        execution = items[-1].row.previous
    return Page(items, None, len(items), size_bytes)


def list_skipped(view: View, job: int, *, after_ms: int | None, limit: int) -> Page[SkippedRecord, int]:
    """Skipped ranges of a job that begin after `after_ms` (None: all), oldest first."""
    items: list[SkippedRecord] = []
    size_bytes = 0
    start_ms = 0 if after_ms is None else after_ms + 1
    cursor = view.cursor(view.tables.skipped)
    if start_ms > keys.MAX_ID or not cursor.set_range(keys.skipped(job, start_ms)):
        return Page(items, None, 0, 0)
    for key, value in cursor.iternext():
        owner, scheduled_for_ms = keys.unpack_pair(key)
        if owner != job:
            break
        if len(items) == limit:
            return Page(items, items[-1].scheduled_for_ms, len(items), size_bytes)
        items.append(SkippedRecord(scheduled_for_ms, rows.SkippedRow.unpack(value)))
        size_bytes += len(value)
    return Page(items, None, len(items), size_bytes)


def list_dead_letters(
    view: View,
    namespace: str,
    *,
    after: DeadLetterPosition | None,
    limit: int,
    max_bytes: int = PAGE_MAX_BYTES,
) -> Page[DeadLetterRecord, DeadLetterPosition]:
    """Dead letters of a namespace that were not replayed, oldest first. Raises UnknownName."""
    items: list[DeadLetterRecord] = []
    namespace_id = interned_id(view, keys.NAMESPACE, namespace, "namespace")
    assert namespace_id is not None, "an empty namespace is the caller's default to choose"
    start = keys.dead_letter(namespace_id, after.dead_ms, after.execution) if after else b""
    cursor = view.cursor(view.tables.dead_letters)
    found = cursor.set_range(start or keys.pack_small_id(namespace_id))
    if found and cursor.key() == start:
        found = cursor.next()
    workers: dict[int, str] = {}
    size_bytes = 0
    while found:
        owner, dead_ms, execution = keys.unpack_dead_letter(cursor.key())
        if owner != namespace_id:
            break
        record, record_bytes = _dead_letter(view, dead_ms, execution, workers)
        if len(items) == limit or (items and size_bytes + record_bytes > max_bytes):
            last = items[-1]
            return Page(items, DeadLetterPosition(last.dead_ms, last.execution.id), len(items), size_bytes)
        items.append(record)
        size_bytes += record_bytes
        found = cursor.next()
    return Page(items, None, len(items), size_bytes)


def execution_record(view: View, execution: int, execution_row: bytes, workers: dict[int, str]) -> ExecutionRecord:
    """From its row. `workers` remembers the names of workers by session."""
    row = rows.ExecutionRow.unpack(execution_row)
    if row.session and row.session not in workers:
        session = view.get(view.tables.sessions, keys.pack_id(row.session))
        # Sessions are trimmed some time after they end; executions may be kept for longer.
        workers[row.session] = rows.SessionRow.unpack(session).worker if session is not None else ""
    return ExecutionRecord(execution, row, workers.get(row.session, ""))


def _dead_letter(view: View, dead_ms: int, execution: int, workers: dict[int, str]) -> tuple[DeadLetterRecord, int]:
    execution_row = ExecutionReader(view).get(keys.pack_id(execution))
    if execution_row is None:
        raise StoreCorrupt(f"execution {execution} is a dead letter and missing")
    record = execution_record(view, execution, execution_row, workers)
    job_row = view.get(view.tables.jobs, execution_row[rows.EXECUTION_JOB])
    # A job that is deleted goes before its dead letters.
    name = rows.JobRow.unpack(job_row).name if job_row is not None else ""
    profile = get_profile(view, execution_row[rows.EXECUTION_PROFILE])
    return DeadLetterRecord(record, dead_ms, profile, name), len(execution_row)
