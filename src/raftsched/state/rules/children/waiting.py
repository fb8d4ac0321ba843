"""Decides whether a wait is over, suspends the execution until then, and wakes it."""

from collections.abc import Sequence
from dataclasses import replace

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits, sleeps
from raftsched.model.errors import InvalidField
from raftsched.model.retry import PAUSED_CLASS, SHUTDOWN_CLASS, WAITING_CLASS
from raftsched.state.context import ApplyContext
from raftsched.state.results import WaitChecked
from raftsched.state.rules.children import returning, rounds, signals, tries
from raftsched.state.rules.children.journal import Run, go_past_failures
from raftsched.state.rules.executions import failures, retries
from raftsched.state.rules.executions.revoke import revoke
from raftsched.store import keys, rows
from raftsched.store.executions import families, journals, signal_rows, trees
from raftsched.store.executions.families import NEVER_MS, Counts, Family, Spawn, Wait
from raftsched.store.executions.winding_down import first_child
from raftsched.v1.child_pb2 import (
    JOURNAL_ENTRY_TYPE_STEP,
    JOURNAL_OUTCOME_FAILED,
    JOURNAL_OUTCOME_PENDING,
    JOURNAL_OUTCOME_TIMED_OUT,
    WAIT_OUTCOME_CHILD_FAILED,
    WAIT_OUTCOME_DONE,
    WAIT_OUTCOME_SUSPEND,
)
from raftsched.v1.worker_pb2 import CANCEL_REASON_REQUESTED

# The costs of checking a wait again, and of waking or ending its execution, in the unit of a log entry's work limit:
# rows written.
_RECHECK_ROWS = 5
_WAKE_ROWS = 30


def requested(context: ApplyContext, command: command_pb2.CheckWait, family: Family) -> Wait:
    """Returns the command's wait, as if it began now. Raises InvalidField."""
    if len(command.other_signals) >= (limit := limits.SIGNALS_MAX):
        raise InvalidField(f"a wait takes at most {limit} signals", field="other_signals", limit=str(limit))
    if command.signal or command.other_signals:
        for name in (command.signal, *command.other_signals):
            signals.check_name(name)
        if command.after_spawn or command.through_spawn or command.fail_fast:
            raise InvalidField("cannot be combined with a wait for children", field="signal")
    if not command.after_spawn <= command.through_spawn <= family.spawns:
        raise InvalidField(f"must be from after_spawn to {family.spawns}, the newest spawn", field="through_spawn")
    if not 0 <= command.timeout_ms <= limits.WAIT_TIMEOUT_MAX_MS:
        raise InvalidField(f"must be 0–{limits.WAIT_TIMEOUT_MAX_MS:,} ms", field="timeout")
    # A run that has skipped its spawns, for example after a checkpoint, continues the earlier run's wait.
    has_skipped_spawns = not (command.signal or command.through_spawn or family.waits_first)
    return Wait(
        command.token,
        context.now_ms,
        min(NEVER_MS, context.now_ms + command.timeout_ms) if command.HasField("timeout_ms") else NEVER_MS,
        command.after_spawn,
        family.spawns if has_skipped_spawns else command.through_spawn,
        command.fail_fast,
        command.repeat,
        signal=command.signal,
        other_signals=tuple(command.other_signals),
    )


def show_failures(context: ApplyContext, spawns: Sequence[Spawn]) -> None:
    """Records that a wait is reporting these spawns' failed children to the handler.

    `shown` counts the failures that the handler knows of. `showings` numbers the reports that had new failures. A child
    that fails later is stored with that number, so its replay can tell whether a report has included it.
    """
    for spawn in spawns:
        if spawn.shown < spawn.failed:
            families.put_spawn(context.writer, spawn._replace(shown=spawn.failed, showings=spawn.showings + 1))


def covered(context: ApplyContext, family: Family, wait: Wait) -> list[Spawn]:
    if wait.signal or wait.is_for_nothing:
        return []
    spawns = families.spawns(context.writer, family.id, wait.after_spawn, wait.through_spawn)
    context.writer.written_rows += len(spawns)
    return spawns


def evaluate(context: ApplyContext, family: Family, wait: Wait, spawns: Sequence[Spawn]) -> WaitChecked:
    """Returns the outcome by the present counts and signals, whatever the deadline."""
    counts = Counts.of(spawns)
    if wait.signal:
        if seen := signal_rows.first(context.writer, family, wait.signals):
            stored = signal_rows.value_at(context.writer, seen.key)
            context.writer.read_bytes += len(stored)
            return WaitChecked(WAIT_OUTCOME_DONE, counts, stored[1:], stored[0], seen.name)
    elif wait.is_for_nothing:
        return WaitChecked(WAIT_OUTCOME_DONE, counts)
    elif not (family.replaying or trees.is_cancelled(context.writer, context.executions, family)):
        if wait.fail_fast and any(spawn.failed and not spawn.cancelled for spawn in spawns):
            return WaitChecked(WAIT_OUTCOME_CHILD_FAILED, counts)
        awaits_cleanups = counts.failed and not wait.returned and wait.repeat != rounds.WAIT_REPEAT
        if not (counts.unfinished or (awaits_cleanups and first_child(context.writer, family.id, with_cleanups=True))):
            return WaitChecked(WAIT_OUTCOME_DONE, counts)
    return WaitChecked(WAIT_OUTCOME_SUSPEND, counts)


def snooze(context: ApplyContext, execution: int, execution_row: bytes, report: failures.Failure) -> None:
    """Applies a worker's snooze. If CheckWait returned SUSPEND under this lease, it lasts until the wait ends."""
    family = families.of_execution(context.writer, execution)
    wait = families.wait_of(context.writer, family) if family else None
    if family and wait and wait.token == rows.number_at(execution_row, rows.EXECUTION_TOKEN):
        report = replace(report, classes=(WAITING_CLASS,), retry_after_ms=max(0, wait.deadline_ms - context.now_ms))
        # Time spent waiting must not use up the retry policy's `max_elapsed`, so that limit starts over.
        execution_row = rows.changed_execution(execution_row, first_began_ms=0)
        # The wait may have ended while the report was on its way.
        families.recheck_later(context.writer, family.id)
        if execution_row[rows.EXECUTION_CAUSE] & rows.FAILING_STEP and sleeps.is_pause(wait.signals):
            journal = journals.of_execution(context.writer, execution)
            if journal and (step := tries.paused_step(context, journal.id, wait)):
                report = replace(report, classes=(step.entry.error.error_class,))
                failures.pause(context, keys.pack_id(execution), execution_row, report)
                return
    elif _leaves_steps(context, execution, report):
        run = Run(context, execution, rows.number_at(execution_row, rows.EXECUTION_TOKEN), execution_row)
        # The handler has not ended with the errors of these steps, so the next run must get them without another call.
        # Only steps without keys of their own are still unhandled here.
        if any(one.entry.concurrent for one in journals.unhandled(context.writer, run.journal.id, run.token)):
            go_past_failures(context, run.journal, run.token)
        step = run.find(journals.identity_of(JOURNAL_ENTRY_TYPE_STEP, report.error))
        if PAUSED_CLASS in report.classes and step and step.entry.outcome == JOURNAL_OUTCOME_FAILED:
            # Another step's success may have cleared the flag.
            tries.mark_failing(context, run, step.entry)
            report = replace(report, classes=(step.entry.error.error_class,))
            failures.pause(context, keys.pack_id(execution), run.execution_row, report)
            return
    elif family and not {WAITING_CLASS, SHUTDOWN_CLASS}.intersection(report.classes):
        _reopen_timeout(context, execution, rows.number_at(execution_row, rows.EXECUTION_TOKEN))
    failures.snooze(context, keys.pack_id(execution), execution_row, report)


def _leaves_steps(context: ApplyContext, execution: int, report: failures.Failure) -> bool:
    """Whether the snooze ends a flow's run between two steps or two tries (rules J5 and J20)."""
    is_between = context.level >= levels.FAILED_TRIES and not {PAUSED_CLASS, SHUTDOWN_CLASS}.isdisjoint(report.classes)
    return is_between and journals.of_execution(context.writer, execution) is not None


def _reopen_timeout(context: ApplyContext, execution: int, token: int) -> None:
    """A handler that snoozes right after a timeout is polling. Its next run looks again, with the same deadline."""
    if journal := journals.of_execution(context.writer, execution):
        for stored in journals.unhandled(context.writer, journal.id, token):
            if stored.entry.outcome == JOURNAL_OUTCOME_TIMED_OUT:
                stored.entry.outcome = JOURNAL_OUTCOME_PENDING
                stored.entry.ClearField("end_time")
                journals.replace(context.writer, journal.id, stored)


def end_pause(context: ApplyContext, execution: int, pause: Wait) -> None:
    """Moves the end of the pause before a step's next try to now, so that the next run finds the pause over."""
    family, journal = families.of_execution(context.writer, execution), journals.of_execution(context.writer, execution)
    assert family is not None, "a wait belongs to a family"
    end_ms = min(pause.deadline_ms, context.now_ms)
    context.writer.put(context.tables.families, families.wait_key(family), pause._replace(deadline_ms=end_ms).pack())
    if journal and (stored := journals.find(context.writer, journal.id, pause.identity)):
        stored.entry.deadline.FromMilliseconds(end_ms)
        journals.replace(context.writer, journal.id, stored)


def recheck(context: ApplyContext, family_id: int, _item: bytes) -> None:
    """Wakes or ends the parent, if it is suspended and its wait is over."""
    context.writer.written_rows += _RECHECK_ROWS
    family = families.find(context.writer, family_id)
    if family is None or (wait := families.wait_of(context.writer, family)) is None:
        return
    execution_key = keys.pack_id(family.execution)
    (execution_row,) = context.executions.get_all([execution_key])
    row = rows.ExecutionRow.unpack(execution_row)
    if not families.may_be_suspended(execution_row) or row.token != wait.token:
        return
    if row.cancel_requested or trees.is_cancelled(context.writer, context.executions, family):
        # Either an ancestor was cancelled, or the handler was asked to stop and returned anyway. Such a return normally
        # counts as a success, but not for a parent that had to be suspended.
        revoke(context, execution_key, execution_row, CANCEL_REASON_REQUESTED)
        return
    spawns = covered(context, family, wait)
    # `changed_ms` is the end of the snooze. If a clock rewind has moved the wait's deadline before it, the parent is
    # woken although its wait is not over, so that its next run snoozes until the new deadline.
    if evaluate(context, family, wait, spawns).outcome == WAIT_OUTCOME_SUSPEND and row.changed_ms <= wait.deadline_ms:
        return
    context.writer.written_rows += _WAKE_ROWS
    retries.leave_backoff(context, execution_key, execution_row)
    if wait.returned:
        returning.end(context, execution_key, execution_row, families.held_result(context.writer, family), spawns)
    else:
        rounds.begin_if_staged(context, family, wait, execution_row)
        retries.make_retries_ready(context, [family.execution])
