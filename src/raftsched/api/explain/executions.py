"""Explains one execution for `raftsched why`, according to its state.

A waiting execution gets the causes of its wait, from `obstacles.py`. A finished execution gets its outcome.
"""

from raftsched.api.alerts.details import read_details
from raftsched.api.explain.circuits import circuits_first
from raftsched.api.explain.cleanups import explain_cleanups
from raftsched.api.explain.context import ExplainContext, make_explanation
from raftsched.api.explain.ejections import ejections_of_execution
from raftsched.api.explain.job_keys import CANCELLED_REMEDY, explain_deferred
from raftsched.api.explain.journals import explain_journal
from raftsched.api.explain.obstacles import lasting_obstacles, obstacles, why_ready_waits
from raftsched.api.explain.overlaps import explain_overlap
from raftsched.api.explain.replays import dead_letter_advice
from raftsched.api.explain.waits import cancelled_with_tree, explain_wait
from raftsched.internal.v1 import command_pb2
from raftsched.model.durations import format_duration
from raftsched.model.error_patterns import warning_line
from raftsched.model.phrases import counted, rough_duration
from raftsched.model.retry import CIRCUIT_OPEN_CLASS, UNKNOWN_FIELD_CLASS, UNKNOWN_PATCH_CLASS
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.executions import ExecutionRecord, attempts_of
from raftsched.state.queries.handovers import retry_job_of
from raftsched.state.queries.occurrences import has_missed_deadline
from raftsched.store import keys, rows
from raftsched.store.executions import families, journals
from raftsched.store.executions.families import NEVER_MS
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1 import job_pb2
from raftsched.v1.explain_pb2 import Explanation

_ERROR_LENGTH = 200
# A job's start deadline limits how late an occurrence may start. The state does not record why one was missed, so the
# explanation lists all possible causes.
LATE_CAUSES = "before the job was saved, during a pause, behind an earlier run, or before a worker was free"
LATE_REMEDY = "lengthen the job's start deadline, or add workers if there were too few"


def explain_execution(ctx: ExplainContext, record: ExecutionRecord) -> list[Explanation]:
    """Returns one or more explanations for an execution, the most important first."""
    row, settings = record.row, ctx.profile(record.row.profile).message
    subject = f"execution {record.id} of {ctx.job(row.job)}"
    match row.status:
        case ExecutionState.PENDING:
            found = why_ready_waits(ctx, row, f"{subject} waits")
        case ExecutionState.LEASED | ExecutionState.RUNNING:
            found = [_running(ctx, record, subject)]
        case ExecutionState.SNOOZED if settings.has_key and not row.token:
            found = explain_deferred(ctx, row, subject)
        case ExecutionState.FAILED | ExecutionState.SNOOZED if record.waiting and row.changed_ms > ctx.now_ms:
            found = [explain_wait(ctx, record, record.waiting, subject)]
        case ExecutionState.FAILED | ExecutionState.SNOOZED if row.changed_ms == NEVER_MS:
            found = explain_overlap(ctx, record, subject)
        case ExecutionState.FAILED | ExecutionState.SNOOZED if row.changed_ms <= ctx.now_ms:
            blocked = obstacles(ctx, ctx.profile(row.profile), "its next attempt waits", row.payload_bytes)
            found = [_awaiting_retry(ctx, record, settings, subject), *blocked]
        case ExecutionState.FAILED | ExecutionState.SNOOZED:
            lacking = lasting_obstacles(
                ctx, settings.queue, settings.handler, "its next attempt would wait", settings.namespace
            )
            found = [_awaiting_retry(ctx, record, settings, subject), *lacking]
        case ExecutionState.DEAD_LETTER:
            found = [_dead(ctx, record, subject)]
        case ExecutionState.SUCCEEDED:
            found = [_succeeded(ctx, record, subject)]
        case _:
            found = [_cancelled(ctx, record, settings, subject)]
    found = circuits_first(found + explain_journal(ctx, record, subject) + ejections_of_execution(ctx, record))
    for explanation in found:
        explanation.job_id, explanation.execution_id, explanation.queue = row.job, record.id, settings.queue
    return found


def _succeeded(ctx: ExplainContext, record: ExecutionRecord, subject: str) -> Explanation:
    summary = f"{subject} succeeded on {ctx.at(record.row.ended_ms)}"
    alert = ctx.machine.alerts.warnings.get(keys.pack_id(record.row.job))
    if alert is None or alert.execution_id != record.id:
        return make_explanation("SUCCEEDED", summary)
    summary += f", but wrote to standard error: {warning_line(read_details(ctx.view, alert).error)}"
    return make_explanation("SUCCEEDED", summary, "read its output", f"execution get {record.id}")


def _running(ctx: ExplainContext, record: ExecutionRecord, subject: str) -> Explanation:
    row = record.row
    state = "running on" if row.status == ExecutionState.RUNNING else "leased to"
    duration = rough_duration(ctx.now_ms - (row.started_ms or row.leased_ms))
    summary = f"{subject} has been {state} the worker {record.worker} for {duration}, in attempt {row.attempt}"
    if (session := ctx.machine.sessions.get(row.session)) is not None and session.grace_ms:
        own_grace_ms = ctx.profile(row.profile).at_most_once_grace_ms
        until_ms = session.expiry_ms + (own_grace_ms or session.run_grace_ms)
        fate = "becomes a dead letter" if own_grace_ms else "goes to another worker"
        return make_explanation(
            "WORKER_ABSENT",
            f"{summary}, but that worker has been silent since {ctx.at(session.renewed_ms)}",
            f"the run {fate} on {ctx.ahead(until_ms)}; if the worker is dead, abandon the run sooner",
            f"execution abandon {record.id}",
            until_ms=until_ms,
        )
    if row.cancel_requested:
        return make_explanation(
            "RUNNING", f"{summary}, and was asked to stop", "restart the worker if the handler does not stop"
        )
    if row.flags & rows.FAILING_STEP:
        summary += f"; {_failed_try(ctx, record)}"
        return make_explanation("RUNNING", summary, "see its tries", f"execution journal {record.id}", error=row.error)
    return make_explanation("RUNNING", summary)


def _failed_try(ctx: ExplainContext, record: ExecutionRecord) -> str:
    journal = journals.of_execution(ctx.view, record.id)
    assert journal is not None, "a try is in a journal"
    return f'its step "{journal.failing_step}" has failed try {journal.failed_tries}: {error_line(record.row.error)}'


def _awaiting_retry(
    ctx: ExplainContext, record: ExecutionRecord, settings: command_pb2.Profile, subject: str
) -> Explanation:
    row = record.row
    overdue = f"now, and has waited {rough_duration(max(0, ctx.now_ms - row.changed_ms))} to be fired"
    when = f"on {ctx.ahead(row.changed_ms)}" if row.changed_ms > ctx.now_ms else overdue
    can_retry = row.changed_ms > ctx.now_ms
    retry = f"execution retry {record.id}" if can_retry else ""
    if row.status == ExecutionState.SNOOZED:
        latest = attempts_of(ctx.view, record)[-1:]
        if latest and latest[0].error_class == UNKNOWN_FIELD_CLASS:
            return make_explanation(
                "SNOOZED",
                f"{subject} waits for a worker that knows all its fields, and is due again {when}: "
                + error_line(latest[0].error),
                "deploy the workers that know the field, or cancel the job if its sender is wrong; it becomes a dead"
                " letter an hour after a worker first refused it",
                f"execution get {record.id}",
                until_ms=row.changed_ms,
                error=latest[0].error,
                error_class=UNKNOWN_FIELD_CLASS,
            )
        if latest and latest[0].error_class == UNKNOWN_PATCH_CLASS:
            return make_explanation(
                "SNOOZED",
                f"{subject} waits for a worker with newer code, and is due again {when}: {error_line(latest[0].error)}",
                "deploy the code that has the patch; older code leaves the flow alone for an hour after it passed the"
                " patch, and may then make it a dead letter",
                f"execution get {record.id}",
                until_ms=row.changed_ms,
                error=latest[0].error,
                error_class=UNKNOWN_PATCH_CLASS,
            )
        is_interrupted = any(one.is_interrupted for one in latest)
        cause = "released by a worker that stopped" if is_interrupted else "snoozed by its handler"
        if latest and latest[0].error_class == CIRCUIT_OPEN_CLASS:
            cause = f"snoozed by an open circuit breaker after a failure ({error_line(latest[0].error)})"
        elif latest and latest[0].error and not (is_interrupted or latest[0].error.startswith("snoozed for ")):
            # The SDKs send that text for a snooze without a reason.
            cause += f" ({error_line(latest[0].error)})"
        summary = f"{subject} was {cause}, and is due again {when}"
        return make_explanation(
            "SNOOZED", summary, retry and "retry it now to end the wait", retry, until_ms=row.changed_ms
        )
    if row.flags & rows.HANDED_OVER:
        return _handed_over(ctx, record, subject, "BACKOFF", until_ms=row.changed_ms)
    return make_explanation(
        "BACKOFF",
        f"{subject} is between two tries; {_failed_try(ctx, record)}"
        if families.may_be_suspended(ExecutionReader(ctx.view).get(keys.pack_id(record.id)) or b"")
        else f"{subject} failed attempt {row.failures} of {settings.max_attempts}: {error_line(row.error)}",
        f"the next attempt is due {when}" + (retry and "; if the cause is fixed, retry it now"),
        retry or f"execution get {record.id}",
        until_ms=row.changed_ms,
        error=row.error,
        error_class=_error_class(ctx, record),
    )


def _handed_over(
    ctx: ExplainContext, record: ExecutionRecord, subject: str, reason: str, until_ms: int | None = None
) -> Explanation:
    row, job = record.row, retry_job_of(ctx.view, record.id)
    retry = f"job {job}" if job else "another job or execution"
    return make_explanation(
        reason,
        f"{subject} failed, and its worker has sent the retry as {retry}: {error_line(row.error)}",
        "look at that retry; cancelling this execution does not stop it",
        f"why {job}" if job else "",
        until_ms=until_ms,
        error=row.error,
        error_class=_error_class(ctx, record),
    )


def _dead(ctx: ExplainContext, record: ExecutionRecord, subject: str) -> Explanation:
    row, error_class = record.row, _error_class(ctx, record)
    remedy, command = dead_letter_advice(ctx, record, error_class)
    attempts = counted(row.attempt, "attempt")
    summary = f"{subject} failed on {ctx.at(row.changed_ms)} after {attempts}: {error_line(row.error)}"
    return make_explanation("FAILED", summary, remedy, command, error=row.error, error_class=error_class)


def _cancelled(
    ctx: ExplainContext, record: ExecutionRecord, settings: command_pb2.Profile, subject: str
) -> Explanation:
    row = record.row
    if row.flags & rows.HANDED_OVER:
        return _handed_over(ctx, record, subject, "CANCELLED")
    if has_missed_deadline(ctx.view, row):
        deadline = format_duration(settings.start_deadline_ms)
        return make_explanation(
            "START_DEADLINE", f"{subject} missed its start deadline of {deadline} {LATE_CAUSES}", LATE_REMEDY
        )
    is_replaceable = settings.has_key or settings.overlap == job_pb2.OVERLAP_POLICY_REPLACE
    replaced = ", or replaced by a newer run" if is_replaceable else ""
    remedy = CANCELLED_REMEDY if settings.has_key else "the audit trail shows who did it"
    summary = f"{subject} was cancelled{replaced}"
    found = explain_cleanups(ctx, record.id, summary) or cancelled_with_tree(ctx, row.job, subject)
    return found or make_explanation("CANCELLED", summary, remedy, f"audit --job {row.job}")


def _error_class(ctx: ExplainContext, record: ExecutionRecord) -> str:
    attempts = [one for one in attempts_of(ctx.view, record) if not one.is_interrupted]
    return attempts[-1].error_class if attempts else ""


def error_line(error: str) -> str:
    """Returns the error's first line, truncated.

    A first line that ends in a colon only introduces the output below it, so the error's last line is appended then.
    """
    line, *rest = error.strip().splitlines() or ["no error message"]
    if rest and line.endswith(":"):
        line += f" {rest[-1].strip()}"
    return line if len(line) <= _ERROR_LENGTH else line[:_ERROR_LENGTH] + "…"
