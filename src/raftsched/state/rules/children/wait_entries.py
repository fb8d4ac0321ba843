"""Applies CheckWait, and keeps each wait's deadline and outcome in the journal."""

from collections.abc import Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.journal_pb2 import StoredJournalEntry
from raftsched.model import levels, sleeps
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import WaitChecked
from raftsched.state.rules.children import parents, signals, tries, waiting
from raftsched.state.rules.children.journal import Run, go_past_failures
from raftsched.state.rules.executions import at_most_once
from raftsched.state.rules.row_budget import Budget
from raftsched.store import keys, rows
from raftsched.store.executions import families, journals
from raftsched.store.executions.families import NEVER_MS, Counts, Family, Spawn, Wait
from raftsched.store.jobs import job_table
from raftsched.v1.child_pb2 import (
    JOURNAL_ENTRY_TYPE_WAIT,
    JOURNAL_OUTCOME_DONE,
    JOURNAL_OUTCOME_FAILED,
    JOURNAL_OUTCOME_PENDING,
    JOURNAL_OUTCOME_TIMED_OUT,
    WAIT_OUTCOME_CHILD_FAILED,
    WAIT_OUTCOME_DONE,
    WAIT_OUTCOME_SUSPEND,
    WAIT_OUTCOME_TIMED_OUT,
    Child,
    JournalEntry,
)
from raftsched.v1.job_pb2 import JOB_STATE_SUCCEEDED, ChildCounts

# The results of a spawn of up to this size are copied into its entry. Otherwise each run of a chain would make one
# ListChildren call for every earlier link.
_COPIED_CHILDREN = 32
_COPIED_BYTES = 16 * 1024
# Reading a child's result takes as long as writing this many rows.
_COPY_ROWS = 5


def apply_check_wait(context: ApplyContext, command: command_pb2.CheckWait) -> WaitChecked:
    """Returns the wait's outcome, and records the wait. Raises LeaseOver or InvalidField."""
    execution_row = parents.leased_row(context, command.execution, command.token)
    if at_most_once.applies_to(context, execution_row):
        problem = "cannot wait, because its job has at_most_once and a handler starts again after each wait"
        raise InvalidField(f"{problem}; unset at_most_once, or leave the wait to another job", field="execution_id")
    family = parents.family_for(context, command.execution, execution_row)
    run = Run(context, command.execution, command.token, execution_row)
    wait = waiting.requested(context, command, family)
    stored = run.find(wait.identity)
    if stored is None:
        run.check_room()
        if command.strict:
            signals.refuse_repeat(run, wait)
    elif stored.entry.outcome == JOURNAL_OUTCOME_DONE or stored.entry.handled:
        return _result(stored.entry)

    parents.keep(context, family)
    if wait.is_for_nothing:
        families.put(context.writer, family._replace(waits_first=True))
    if stored is None:
        tries.on_wait(context, run, wait)
    if stored is None or stored.token != run.token:
        go_past_failures(context, run.journal, run.token)
        _note_strictness(context, run, command)
    stored = stored or _append(context, run, family, wait, command)
    if stored.entry.outcome != JOURNAL_OUTCOME_TIMED_OUT:
        _decide(context, run, family, _with_first_deadline(context, family, wait, stored.entry), stored.entry)
    stored.token = run.token
    run.replace(stored)
    return _result(stored.entry)


def _note_strictness(context: ApplyContext, run: Run, command: command_pb2.CheckWait) -> None:
    if command.HasField("strict"):
        run.journal.strict = command.strict
    else:
        run.journal.ClearField("strict")
    journals.put(context.writer, run.journal)


def _append(
    context: ApplyContext, run: Run, family: Family, wait: Wait, command: command_pb2.CheckWait
) -> StoredJournalEntry:
    # Only unjournaled_waits.py writes this row.
    unjournaled_timeout = families.own_key(family.id, families.TIMED_OUT) + wait.identity
    has_timed_out = context.writer.delete(context.tables.families, unjournaled_timeout)
    entry = JournalEntry(
        type=JOURNAL_ENTRY_TYPE_WAIT,
        outcome=JOURNAL_OUTCOME_TIMED_OUT if has_timed_out else JOURNAL_OUTCOME_PENDING,
        repeat=wait.repeat,
        after_spawn=wait.after_spawn,
        through_spawn=wait.through_spawn,
        fail_fast=wait.fail_fast,
        signals=wait.signals,
    )
    if command.HasField("sleep") and context.level >= levels.DETAILED_JOURNALS:
        entry.sleep.CopyFrom(command.sleep)
    run.reset_attempts()
    return run.append(wait.identity, entry)


def _with_first_deadline(context: ApplyContext, family: Family, wait: Wait, entry: JournalEntry) -> Wait:
    """Returns the wait with the times from its first call, and deletes its row if it is the family's current wait."""
    if (current := families.wait_of(context.writer, family)) and current.identity == wait.identity:
        context.writer.delete(context.tables.families, families.wait_key(family))
        return wait._replace(began_ms=current.began_ms, deadline_ms=current.deadline_ms)
    if entry.outcome == JOURNAL_OUTCOME_PENDING and entry.HasField("deadline"):
        # A rewind of the clock repairs only current waits.
        excess_ms = context.rewind.excess_ms(began_ms := entry.start_time.ToMilliseconds(), context.now_ms)
        return wait._replace(began_ms=began_ms - excess_ms, deadline_ms=entry.deadline.ToMilliseconds() - excess_ms)
    return wait


def _decide(context: ApplyContext, run: Run, family: Family, wait: Wait, entry: JournalEntry) -> None:
    """Gives the entry its outcome. If the wait is not over, it becomes the family's current wait."""
    spawns = waiting.covered(context, family, wait)
    checked = waiting.evaluate(context, family, wait, spawns)
    if entry.outcome == JOURNAL_OUTCOME_PENDING or checked.outcome == WAIT_OUTCOME_SUSPEND:
        entry.start_time.FromMilliseconds(wait.began_ms)
        entry.end_time.FromMilliseconds(context.now_ms)
        if wait.deadline_ms != NEVER_MS:
            entry.deadline.FromMilliseconds(wait.deadline_ms)
    entry.after_spawn = wait.after_spawn
    entry.children.CopyFrom(ChildCounts(**checked.children._asdict()))
    del entry.failed_spawns[:]
    if checked.outcome != WAIT_OUTCOME_SUSPEND:
        waiting.show_failures(context, spawns)
        _report_spawns(context, run, spawns, entry)
        entry.outcome = JOURNAL_OUTCOME_FAILED if entry.failed_spawns else JOURNAL_OUTCOME_DONE
        entry.signal, entry.value = checked.signal, checked.value
        entry.encoding = checked.encoding  # type: ignore[assignment]
        if checked.signal:
            signals.on_received(context, run, family, wait, checked.signal)
            if run.count_value(entry):
                journals.put(context.writer, run.journal)
    elif wait.deadline_ms <= context.now_ms:
        has_slept = sleeps.is_sleep(wait.signals)
        entry.outcome = JOURNAL_OUTCOME_DONE if has_slept else JOURNAL_OUTCOME_TIMED_OUT
    else:
        entry.outcome = JOURNAL_OUTCOME_PENDING
        entry.ClearField("end_time")
        context.writer.put(context.tables.families, families.wait_key(family), wait.pack())


def _report_spawns(context: ApplyContext, run: Run, spawns: Sequence[Spawn], entry: JournalEntry) -> None:
    """Lists the spawns with unhandled failures in the wait's entry, and updates the spawns' own entries."""
    budget = Budget(context.writer)
    for spawn in spawns:
        spawned = journals.find_spawn(context.writer, run.journal.id, spawn.key)
        if spawn.failed > (spawned.handled_failures if spawned else 0) and not spawn.cancelled:
            entry.failed_spawns.append(spawn.number)
        if spawned is None or spawned.entry.results:
            continue
        if spawn.failed and entry.position not in spawned.waits:
            spawned.waits.append(entry.position)
            run.replace(spawned)
        elif spawn.succeeded == spawn.total <= _COPIED_CHILDREN and not budget.is_spent:
            spawned.entry.results.extend(_results(context, spawn))
            if spawned.entry.results and spawned.ByteSize() <= _COPIED_BYTES:
                run.replace(spawned)


def _results(context: ApplyContext, spawn: Spawn) -> list[Child]:
    """Returns the children of a spawn that have all succeeded; none if their results are too large to copy."""
    found: list[Child] = []
    size_bytes = 0
    for children in families.ranges(context.writer, spawn.family, spawn.number):
        if children.spawn != spawn.number:
            break
        for packed_job, job_row in job_table.get_many(context.writer, map(keys.pack_id, children.jobs)):
            context.writer.written_rows += _COPY_ROWS
            size_bytes += context.executions.result_bytes(execution_key := job_row[rows.JOB_LAST_EXECUTION])
            if size_bytes > _COPIED_BYTES:
                return []
            result = context.executions.result(execution_key)
            child = Child(
                position=len(found),
                job_id=keys.unpack_id(packed_job),
                key=spawn.key,
                handler=context.catalog.profile(job_row[rows.JOB_PROFILE]).message.handler,
                state=JOB_STATE_SUCCEEDED,
                execution_id=keys.unpack_id(execution_key),
            )
            child.result, child.encoding = result[1:], int.from_bytes(result[:1])  # type: ignore[assignment]
            found.append(child)
    return found


def _result(entry: JournalEntry) -> WaitChecked:
    counts = Counts(*(getattr(entry.children, field) for field in Counts._fields))
    if entry.outcome == JOURNAL_OUTCOME_PENDING:
        outcome = WAIT_OUTCOME_SUSPEND
    elif entry.outcome == JOURNAL_OUTCOME_TIMED_OUT:
        outcome = WAIT_OUTCOME_TIMED_OUT
    elif entry.fail_fast and (entry.failed_spawns or counts.unfinished):
        outcome = WAIT_OUTCOME_CHILD_FAILED
    else:
        outcome = WAIT_OUTCOME_DONE
    return WaitChecked(outcome, counts, entry.value, entry.encoding, entry.signal, entry)
