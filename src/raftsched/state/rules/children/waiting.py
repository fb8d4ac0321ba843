"""Decides whether a wait is over, suspends the execution until then, and wakes it."""

from collections.abc import Sequence
from dataclasses import replace

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.model.retry import WAITING_CLASS
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import WaitChecked
from raftsched.state.rules.children import parents, returning, signals
from raftsched.state.rules.executions import failures, retries
from raftsched.state.rules.executions.revoke import revoke
from raftsched.store import keys, rows
from raftsched.store.executions import families, trees
from raftsched.store.executions.families import NEVER_MS, Counts, Family, Spawn, Wait
from raftsched.store.writer import has_at_least
from raftsched.v1.child_pb2 import (
    WAIT_OUTCOME_CHILD_FAILED,
    WAIT_OUTCOME_DONE,
    WAIT_OUTCOME_SUSPEND,
    WAIT_OUTCOME_TIMED_OUT,
)
from raftsched.v1.worker_pb2 import CANCEL_REASON_REQUESTED

# The costs of checking a wait again, and of waking or ending its execution, in the unit of a log entry's work limit:
# rows written.
_RECHECK_ROWS = 5
_WAKE_ROWS = 30


def apply_check_wait(context: ApplyContext, command: command_pb2.CheckWait) -> WaitChecked:
    """Returns the wait's outcome, and records the wait if it is not over. Raises LeaseOver or InvalidField."""
    writer, table = context.writer, context.tables.families
    execution_row = parents.leased_row(context, command.execution, command.token)
    family = parents.family_for(context, command.execution, execution_row)
    wait = _requested(context, command, family)
    if not wait.signal and not wait.through_spawn:
        if family.waits_first or not family.spawns:
            parents.keep(context, family)
            families.put(writer, family._replace(waits_first=True))
            return WaitChecked(WAIT_OUTCOME_DONE, Counts())
        # This run has skipped its spawns, for example after a checkpoint. It continues the earlier run's wait.
        wait = wait._replace(through_spawn=family.spawns)
    spawns = _covered(context, family, wait)
    checked = _evaluate(context, family, wait, spawns)
    timeouts = families.own_key(family.id, families.TIMED_OUT)
    if writer.get(table, timeouts + wait.identity) is not None:
        return WaitChecked(WAIT_OUTCOME_TIMED_OUT, checked.children)
    # A handler that starts again passes its earlier waits first. They leave the current wait and its deadline alone.
    if (current := families.wait_of(writer, family)) and current.identity == wait.identity:
        wait = current._replace(token=command.token, after_spawn=wait.after_spawn)
        writer.delete(table, families.wait_key(family))
    elif checked.outcome == WAIT_OUTCOME_SUSPEND and wait.deadline_ms != NEVER_MS:
        _check_may_time_out(context, timeouts)
    if checked.outcome != WAIT_OUTCOME_SUSPEND:
        for spawn in spawns:
            if spawn.shown < spawn.failed:
                families.put_spawn(writer, spawn._replace(shown=spawn.failed, showings=spawn.showings + 1))
        return checked
    parents.keep(context, family)
    if wait.deadline_ms <= context.now_ms:
        writer.put(table, timeouts + wait.identity, b"")
        return WaitChecked(WAIT_OUTCOME_TIMED_OUT, checked.children)
    writer.put(table, families.wait_key(family), wait.pack())
    return checked


def _requested(context: ApplyContext, command: command_pb2.CheckWait, family: Family) -> Wait:
    if command.signal:
        signals.check_name(command.signal)
        if command.after_spawn or command.through_spawn or command.fail_fast:
            raise InvalidField("cannot be combined with a wait for children", field="signal")
    if not command.after_spawn <= command.through_spawn <= family.spawns:
        raise InvalidField(f"must be from after_spawn to {family.spawns}, the newest spawn", field="through_spawn")
    if not 0 <= command.timeout_ms <= limits.WAIT_TIMEOUT_MAX_MS:
        raise InvalidField(f"must be 0–{limits.WAIT_TIMEOUT_MAX_MS:,} ms", field="timeout")
    return Wait(
        command.token,
        context.now_ms,
        min(NEVER_MS, context.now_ms + command.timeout_ms) if command.HasField("timeout_ms") else NEVER_MS,
        command.after_spawn,
        command.through_spawn,
        command.fail_fast,
        command.repeat,
        signal=command.signal,
    )


def _check_may_time_out(context: ApplyContext, timeouts: bytes) -> None:
    if has_at_least(context.writer, context.tables.families, timeouts, limit := limits.TIMED_OUT_WAITS_MAX):
        raise InvalidField(f"at most {limit:,} waits of an execution can time out", field="timeout", limit=str(limit))


def _covered(context: ApplyContext, family: Family, wait: Wait) -> list[Spawn]:
    spawns = [] if wait.signal else families.spawns(context.writer, family.id, wait.after_spawn, wait.through_spawn)
    context.writer.written_rows += len(spawns)
    return spawns


def _evaluate(context: ApplyContext, family: Family, wait: Wait, spawns: Sequence[Spawn]) -> WaitChecked:
    """Returns the outcome by the present counts and signals, whatever the deadline."""
    counts = Counts.of(spawns)
    if wait.signal:
        if stored := families.signal_of(context.writer, family.job, family.id, wait.signal):
            return WaitChecked(WAIT_OUTCOME_DONE, counts, stored[1:], stored[0])
    elif not (family.replaying or trees.is_cancelled(context.writer, context.executions, family)):
        if wait.fail_fast and any(spawn.failed and not spawn.cancelled for spawn in spawns):
            return WaitChecked(WAIT_OUTCOME_CHILD_FAILED, counts)
        if not counts.unfinished:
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
    failures.snooze(context, keys.pack_id(execution), execution_row, report)


def recheck(context: ApplyContext, family_id: int, _item: bytes) -> None:
    """Wakes or ends the parent, if it is suspended and its wait is over."""
    context.writer.written_rows += _RECHECK_ROWS
    family = families.find(context.writer, family_id)
    if family is None or (wait := families.wait_of(context.writer, family)) is None:
        return
    execution_key = keys.pack_id(family.execution)
    (execution_row,) = context.executions.get_all([execution_key])
    row = rows.ExecutionRow.unpack(execution_row)
    if row.status != ExecutionState.SNOOZED or row.token != wait.token:
        return
    if row.cancel_requested or trees.is_cancelled(context.writer, context.executions, family):
        # Either an ancestor was cancelled, or the handler was asked to stop and returned anyway. Such a return normally
        # counts as a success, but not for a parent that had to be suspended.
        revoke(context, execution_key, execution_row, CANCEL_REASON_REQUESTED)
        return
    spawns = _covered(context, family, wait)
    # `changed_ms` is the end of the snooze. If a clock rewind has moved the wait's deadline before it, the parent is
    # woken although its wait is not over, so that its next run snoozes until the new deadline.
    if _evaluate(context, family, wait, spawns).outcome == WAIT_OUTCOME_SUSPEND and row.changed_ms <= wait.deadline_ms:
        return
    context.writer.written_rows += _WAKE_ROWS
    retries.leave_backoff(context, execution_key, execution_row)
    if wait.returned:
        returning.end(context, execution_key, execution_row, wait.result, spawns)
    else:
        retries.make_retries_ready(context, [family.execution])
