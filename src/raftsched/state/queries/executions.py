"""Reads an execution with its attempts, output and result, and a job's ranges of skipped occurrences."""

from collections.abc import Container
from dataclasses import dataclass, replace

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import NoResult, ResultRemoved
from raftsched.model.failure_groups import FailureGroup
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.children import counts_of
from raftsched.state.queries.end_times import end_ms_of
from raftsched.state.queries.failure_groups import failure_group_of, own_group_id
from raftsched.state.queries.jobs import get_profile, waiting_of
from raftsched.state.queries.journal import summary_of
from raftsched.state.queries.pages import Page
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.store.executions import attempt_rows, families, output_rows, shared_attempts, superseded
from raftsched.store.executions.index import change_ms
from raftsched.store.executions.note_rows import ProgressRow
from raftsched.store.executions.table import REMOVED_RESULT, ExecutionReader
from raftsched.store.jobs import job_table, key_holders, key_rows, movable_payloads
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.jobs.step_names import StepName, step_name
from raftsched.store.records import tombstones
from raftsched.v1 import execution_pb2

# In these states the newest attempt has no row of its own, and is derived from the execution's row with this outcome.
_NEWEST_OUTCOME = {
    int(ExecutionState.SUCCEEDED): execution_pb2.ATTEMPT_OUTCOME_SUCCEEDED,
    int(ExecutionState.LEASED): execution_pb2.ATTEMPT_OUTCOME_UNSPECIFIED,
    int(ExecutionState.RUNNING): execution_pb2.ATTEMPT_OUTCOME_UNSPECIFIED,
}


@dataclass(slots=True)
class ExecutionRecord:
    """An execution with the related data that the API shows. `worker` had its newest lease, and is empty if unknown."""

    id: int
    row: rows.ExecutionRow
    worker: str
    job_name: str
    profile: command_pb2.Profile
    failure: FailureGroup | None
    change_ms: int
    step: StepName | None = None
    parent: families.Family | None = None
    children: families.Counts | None = None
    waiting: families.Wait | None = None
    journal: execution_pb2.JournalSummary | None = None
    superseded_reason: str = ""
    job_key: str = ""
    # Differs from `failure.id` for an execution that an earlier release has grouped; see `own_group_id`.
    failure_group_id: str = ""
    # Unlike `row.ended_ms`, this is 0 after a cancel during a wait.
    end_ms: int = 0


@dataclass(frozen=True, slots=True)
class SkippedRecord:
    """Occurrences of a job that did not run, from `scheduled_for_ms` to `row.last_scheduled_for_ms`."""

    scheduled_for_ms: int
    row: rows.SkippedRow


def get_execution(view: View, execution: int) -> ExecutionRecord | None:
    """Returns the execution with this id, or None."""
    execution_row = ExecutionReader(view).get(keys.pack_id(execution))
    return execution_record(view, execution, execution_row, {}) if execution_row is not None else None


def is_dead_letter_of(view: View, execution: int, session: int, token: int) -> bool:
    """Whether the execution is a dead letter whose last lease had this session and fencing token."""
    execution_row = ExecutionReader(view).get(keys.pack_id(execution))
    return (
        execution_row is not None
        and execution_row[rows.EXECUTION_STATUS] == ExecutionState.DEAD_LETTER
        and execution_row[rows.EXECUTION_LEASE] == keys.lease(session, token)
    )


def stopping_handler(view: View, execution: int, session: int, token: int) -> key_holders.StoppingHandler | None:
    """Returns the handler that ran the execution under this lease, if the cluster is waiting for it to stop."""
    found = key_holders.handlers_of(view, execution)
    return next((one for one in found if (one.session, one.token) == (session, token)), None)


def leases_except(view: View, session: int, tokens: Container[int], limit: int) -> dict[int, list[int]]:
    """Returns up to `limit` executions that the session has leased under other fencing tokens, by token."""
    found: dict[int, list[int]] = {}
    for key, value in with_prefix(view, view.tables.leases, keys.pack_id(session)):
        if limit > 0 and (token := keys.unpack_pair(key)[1]) not in tokens:
            found[token] = list(id_columns.unpack_ids(rows.LeaseRow.unpack(value).executions))[:limit]
            limit -= len(found[token])
    return found


def attempts_of(view: View, record: ExecutionRecord) -> list[attempt_rows.AttemptRow]:
    """Returns the execution's retained attempts, oldest first. An attempt in progress or a success comes last."""
    row = record.row
    found = list(shared_attempts.newest_first(view, record.id))
    found.reverse()
    outcome = _NEWEST_OUTCOME.get(row.status)
    if outcome is not None:
        newest = attempt_rows.AttemptRow(
            row.attempt, outcome, row.leased_ms, row.started_ms, row.ended_ms, record.worker, error_class="", error=""
        )
        found.append(replace(newest, token=row.token))
    return found


def output_of(view: View, execution: int, token: int) -> str:
    """Returns the last 8 KiB of the stored output of the attempt with this fencing token; empty if there is none."""
    return output_rows.summary(view, keys.attempt(keys.pack_id(execution), token))


def last_progress(view: View, execution: int) -> ProgressRow | None:
    row = view.get(view.tables.progress, keys.pack_id(execution))
    return ProgressRow.unpack(row) if row is not None else None


def get_result(view: View, execution: int) -> tuple[bytes, int]:
    """Returns the handler's result, and its ResultEncoding. Raises ExecutionNotFound, NoResult or ResultRemoved."""
    execution_row = ExecutionReader(view).get(keys.pack_id(execution))
    if execution_row is None:
        raise tombstones.execution_not_found(view, execution, "execution_id")
    status = ExecutionState(execution_row[rows.EXECUTION_STATUS])
    if status is not ExecutionState.SUCCEEDED:
        raise NoResult(
            f"The execution is {status.name}; only one that has succeeded has a result.",
            field="execution_id",
            execution_id=str(execution),
        )
    stored = ExecutionReader(view).result(keys.pack_id(execution))
    if stored == REMOVED_RESULT:
        message = f"Execution {execution} succeeded, but the size budget has removed its result."
        raise ResultRemoved(message, execution_id=str(execution), state="SUCCEEDED", result="removed")
    return stored[1:], int.from_bytes(stored[:1])


def list_skipped(view: View, job: int, *, after_ms: int | None, limit: int) -> Page[SkippedRecord, int]:
    """Returns a page of the job's skipped ranges that begin after `after_ms` (None for all), oldest first."""
    items: list[SkippedRecord] = []
    start_ms = 0 if after_ms is None else after_ms + 1
    cursor = view.cursor(view.tables.skipped)
    if start_ms > keys.MAX_ID or not cursor.set_range(keys.skipped(job, start_ms)):
        return Page(items, None, 0)
    for key, value in cursor.iternext():
        owner, scheduled_for_ms = keys.unpack_pair(key)
        if owner != job:
            break
        if len(items) == limit:
            return Page(items, items[-1].scheduled_for_ms, len(items))
        items.append(SkippedRecord(scheduled_for_ms, rows.SkippedRow.unpack(value)))
    return Page(items, None, len(items))


def execution_record(view: View, execution: int, execution_row: bytes, workers: dict[int, str]) -> ExecutionRecord:
    """Decodes an execution's row. `workers` is a cache of worker names by session id, which this function fills."""
    row = rows.ExecutionRow.unpack(execution_row)
    if row.session and row.session not in workers:
        session = view.get(view.tables.sessions, keys.pack_id(row.session))
        # Retention may have removed the session before the execution.
        workers[row.session] = rows.SessionRow.unpack(session).worker if session is not None else ""
    # The job's row may be missing, because a deleted job is removed before its executions.
    job_row = job_table.get_definition(view, execution_row[rows.EXECUTION_JOB])
    profile = get_profile(view, execution_row[rows.EXECUTION_PROFILE])
    failure = failure_group_of(view, execution, execution_row)
    return ExecutionRecord(
        execution,
        row,
        workers.get(row.session, ""),
        job_name=rows.job_name(job_row) if job_row is not None else "",
        profile=profile,
        failure=failure,
        failure_group_id=own_group_id(view, execution, execution_row, failure) if failure else "",
        change_ms=change_ms(execution_row),
        end_ms=end_ms_of(view, execution, row),
        step=step_name(view, row.job),
        parent=families.parent_of(view, row.job),
        children=counts_of(view, execution),
        journal=summary_of(view, execution),
        superseded_reason=superseded.reason(view, ExecutionReader(view), execution, execution_row),
        waiting=waiting_of(view, execution, execution_row),
        job_key=key_rows.of_job(view, execution_row[rows.EXECUTION_JOB]).text if profile.has_key else "",
    )


def own_payload(view: View, record: ExecutionRecord) -> bytes | None:
    """Returns the execution's own payload; None if it uses its job's payload."""
    if not record.row.flags & rows.OWN_PAYLOAD:
        return None
    return view.get(view.tables.execution_payloads, movable_payloads.key_of(view, keys.pack_id(record.id))) or b""
