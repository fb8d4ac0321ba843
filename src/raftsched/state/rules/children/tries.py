"""Counts the failed tries of steps like failed attempts: for circuits, metrics, health and alerts.

The worker applies a step's retry policy, so a try costs the job no attempt. A try that another one follows is counted
when its error is stored. The last try is not: the handler gets its error, and may then fail the attempt.

From a counted try until the run makes progress, the execution has the flag FAILING_STEP and that try's error. If it is
suspended for the pause before the next try, it is FAILED, as in a backoff (waiting.py).

An ordinary step's success ends no streak, or a flow whose second step fails would never build one. Two events do:

* A step succeeds that has failed before.
* A run begins a wait after it has finished a step. A flow may sleep for days, so its probe cannot await its end. Among
  the circuits of work, this affects only open ones, since the stage after the wait may be the one that fails.
"""

from raftsched.internal.v1.journal_pb2 import StoredJournalEntry
from raftsched.model import levels, limits, sleeps
from raftsched.state.context import ApplyContext
from raftsched.state.rules.alerts import immediate
from raftsched.state.rules.children import parents
from raftsched.state.rules.children.journal import Run
from raftsched.state.rules.circuits import events
from raftsched.state.rules.executions.failures import Failure
from raftsched.state.rules.metrics import event_counters
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store import keys, rows
from raftsched.store.executions import journals
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.families import Wait
from raftsched.v1.child_pb2 import JOURNAL_ENTRY_TYPE_STEP, JOURNAL_OUTCOME_DONE, JOURNAL_OUTCOME_FAILED, JournalEntry
from raftsched.v1.execution_pb2 import ATTEMPT_OUTCOME_FAILED

# This many entries before a wait are searched for a step that the same run has finished.
_SEARCHED_ENTRIES = 8


def on_failure(context: ApplyContext, run: Run, step: JournalEntry) -> None:
    """Counts a failed try that another one follows."""
    if not _counts(context, run):
        return
    error = mark_failing(context, run, step)
    row = run.execution_row
    ended_ms = step.end_time.ToMilliseconds()
    started_ms, tried = min(step.start_time.ToMilliseconds(), ended_ms), _as_attempt(run, step)
    if started_ms == ended_ms:
        # Like an attempt that takes no time, such a try begins no pace (circuits/of_work.py).
        tried = tried.changed(leased_ms=context.now_ms)
    events.on_failed_try(context, tried, Failure(started_ms, ended_ms, error))
    context.queues.count(Flow.FAILED, context.catalog.profile(row[rows.EXECUTION_PROFILE]).queue, 1)
    event_counters.attempt_ended(context, row, ATTEMPT_OUTCOME_FAILED, started_ms, ended_ms)
    immediate.on_failed_try(context, keys.pack_id(run.journal.execution), row)


def mark_failing(context: ApplyContext, run: Run, step: JournalEntry) -> str:
    """Gives the execution the flag FAILING_STEP and the error of this try. Returns that error."""
    error = f"{step.error.error_class}: {step.error.message}".removesuffix(": ").removeprefix(": ")
    error = error.encode()[: limits.ERROR_MAX_BYTES].decode(errors="ignore")
    run.put_execution(rows.changed_execution(run.execution_row, add_flags=rows.FAILING_STEP, error=error))
    run.journal.failing_step, run.journal.failed_tries = step.name, step.repeat + 1
    journals.put(context.writer, run.journal)
    return error


def on_success(context: ApplyContext, run: Run, step: JournalEntry) -> None:
    """Call for a step that has just become DONE."""
    if (step.repeat or run.journal.failed_tries) and _counts(context, run):
        _note_progress(context, run)
        if step.repeat:
            events.on_successes(context, _as_attempt(run, step))


def on_wait(context: ApplyContext, run: Run, wait: Wait) -> None:
    """Call for a new wait, before the run goes past its failures."""
    if sleeps.is_pause(wait.signals):
        # A try that was reported with `is_retried` is handled already. Without that flag, only its pause shows it.
        step = paused_step(context, run.journal.id, wait) if _counts(context, run) else None
        if step and step.entry.outcome == JOURNAL_OUTCOME_FAILED and not step.entry.handled:
            on_failure(context, run, step.entry)
        return
    has_circuits = bool(context.limits.circuits.open or context.worker_circuits.all.count)
    if (has_circuits or run.journal.failed_tries) and _counts(context, run):
        _note_progress(context, run)
        if has_circuits and (finished := _finished_step(context, run)):
            events.on_stage_done(context, _as_attempt(run, finished))


def paused_step(context: ApplyContext, journal: int, pause: Wait) -> StoredJournalEntry | None:
    identity = journals.identity_of(JOURNAL_ENTRY_TYPE_STEP, sleeps.paused_step(pause.signals))
    return journals.find(context.writer, journal, identity)


def _counts(context: ApplyContext, run: Run) -> bool:
    """Like an attempt, a try counts for nothing once its lease has ended, or its execution is to be cancelled."""
    is_wanted = not run.execution_row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED
    return context.level >= levels.FAILED_TRIES and is_wanted and parents.is_leased(run.execution_row, run.token)


def _note_progress(context: ApplyContext, run: Run) -> None:
    if run.journal.failed_tries:
        run.journal.failing_step, run.journal.failed_tries = "", 0
        journals.put(context.writer, run.journal)
        run.put_execution(rows.without_flags(run.execution_row, rows.FAILING_STEP))


def _finished_step(context: ApplyContext, run: Run) -> JournalEntry | None:
    """Returns the latest step that this run has finished since its last wait."""
    for position in range(run.journal.length)[::-1][:_SEARCHED_ENTRIES]:
        stored = journals.get(context.writer, run.journal.id, position)
        if stored.token != run.token or stored.entry.signals:
            break
        if (stored.entry.type, stored.entry.outcome) == (JOURNAL_ENTRY_TYPE_STEP, JOURNAL_OUTCOME_DONE):
            return stored.entry
    return None


def _as_attempt(run: Run, step: JournalEntry) -> ExecutionBatch:
    """Returns the execution with the start of this try, by which circuits order their attempts."""
    started = rows.changed_execution(run.execution_row, started_ms=step.start_time.ToMilliseconds())
    return ExecutionBatch.of_rows([keys.pack_id(run.journal.execution)], [started])
