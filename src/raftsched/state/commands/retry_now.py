"""Applies RetryNow, which ends the backoff, the snooze or a step's pause of executions, and makes them ready."""

from raftsched.internal.v1 import command_pb2
from raftsched.model import sleeps
from raftsched.model.errors import ExecutionNotFound, InvalidField, NoRetryWaiting
from raftsched.model.limits import REQUEST_ID_MAX_LENGTH
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import Retried
from raftsched.state.rules.children import waiting as child_waits
from raftsched.state.rules.executions import retries, unfinished
from raftsched.state.rules.executions.transitions import RETRY
from raftsched.state.rules.executions.unfinished import Execution
from raftsched.state.rules.job_keys import places
from raftsched.state.rules.jobs import lookup as job_lookup
from raftsched.state.rules.replacement import retirement
from raftsched.state.rules.requests import idempotency_keys
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import families
from raftsched.store.jobs import dormancy

# The end of the error message for an execution that is not waiting for a retry, by its state.
_NOT_WAITING_REASON = {
    ExecutionState.PENDING: "is ready already, and waits for a worker",
    ExecutionState.LEASED: "is with a worker already",
    ExecutionState.RUNNING: "is running already",
    ExecutionState.SUCCEEDED: "has succeeded; trigger its job to run it again",
    ExecutionState.DEAD_LETTER: "is a dead letter; replay it instead",
    ExecutionState.CANCELLED: "was cancelled; trigger its job to run it again",
}


def apply_retry_now(context: ApplyContext, command: command_pb2.RetryNow) -> Retried:
    """Retries one execution, or all of a job's executions that wait for a retry.

    A repeated idempotency key returns the first result. Raises InvalidField, ExecutionNotFound, JobNotFound or
    NoRetryWaiting.
    """
    if len(command.key) > REQUEST_ID_MAX_LENGTH:
        raise InvalidField(f"must be at most {REQUEST_ID_MAX_LENGTH} characters", field="request_id")
    about = id_columns.pack_ids((command.job, command.execution))
    remembered = keys.digest_key((b"retry", b"", about, command.key.encode()))
    if (known := context.writer.get(context.tables.idempotency, remembered)) is not None:
        return Retried(id_columns.unpack_ids(known))
    waiting = (
        [_waiting_execution(context, command.execution)]
        if command.execution
        else _waiting_executions_of_job(context, command.job, by_name=command.by_name)
    )
    for execution_key, execution_row in waiting:
        retries.leave_backoff(context, execution_key, execution_row)
        if pause := _suspending_wait(context, execution_key, execution_row):
            child_waits.end_pause(context, keys.unpack_id(execution_key), pause)
    executions = sorted(keys.unpack_id(execution_key) for execution_key, _ in waiting)
    retries.make_retries_ready(context, executions)
    if command.key:
        idempotency_keys.put(context, remembered, id_columns.pack_ids(executions), command.key)
    return Retried(executions)


def _waiting_execution(context: ApplyContext, execution: int) -> Execution:
    execution_key = keys.pack_id(execution)
    execution_row = context.executions.get(execution_key)
    if execution_row is None:
        raise ExecutionNotFound(execution_id=str(execution))
    state = ExecutionState(execution_row[rows.EXECUTION_STATUS])
    if state not in RETRY:
        raise NoRetryWaiting(
            f"Execution {execution} {_NOT_WAITING_REASON[state]}.", execution_id=str(execution), state=state.name
        )
    if awaited := _awaited(context, execution_key, execution_row):
        raise NoRetryWaiting(
            f"Execution {execution} waits for {awaited}.", execution_id=str(execution), state=state.name
        )
    return execution_key, execution_row


def _awaited(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> str:
    """Returns what a FAILED or SNOOZED execution waits for; empty if that is only its retry."""
    if execution_row[rows.EXECUTION_CAUSE] & rows.HANDED_OVER:
        return "a retry that its worker has sent as another job; reschedule that job instead"
    if execution_key in dormancy.deferred_runs(context.writer, execution_row[rows.EXECUTION_JOB]):
        return "its job to resume"
    if places.is_deferred(execution_row):
        if not context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).has_key:
            return "earlier runs, because of its job's overlap policy"
        return "its scheduled time, or for another job with its job key"
    if (wait := _suspending_wait(context, execution_key, execution_row)) is None:
        return ""
    if not sleeps.is_sleep(wait.signals):
        return "its children or for a signal"
    return "" if sleeps.is_pause(wait.signals) else "the end of a sleep"


def _suspending_wait(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> families.Wait | None:
    _, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
    if not families.may_be_suspended(execution_row):
        return None
    return families.wait_under(context.writer, keys.unpack_id(execution_key), token)


def _waiting_executions_of_job(context: ApplyContext, job: int, *, by_name: bool) -> list[Execution]:
    named = job_lookup.find(context, job)
    found, has_more = unfinished.in_flight(context, *named)
    for earlier in retirement.retiring_predecessors(context, *named).items() if by_name else ():
        found += unfinished.in_flight(context, *earlier)[0]
    if waiting := [
        (key, execution_row)
        for key, execution_row in found
        if execution_row[rows.EXECUTION_STATUS] in RETRY and not _awaited(context, key, execution_row)
    ]:
        return waiting
    if has_more:
        searched = f"None of the newest {unfinished.MAX_EXECUTIONS:,} executions of job {job}"
        raise NoRetryWaiting(f"{searched} waits for a retry; name an older execution by its id.", job_id=str(job))
    raise NoRetryWaiting(f"No execution of job {job} waits for a retry.", job_id=str(job))
