"""Cancels a parent's descendants.

A cancel flags the family or the spawn, and starts a *walk*: a pass over its children that may take many log entries.
The walk cancels each unfinished child, and cancels that child's own family. The flags are never cleared.

Invariant: no descendant of a flagged family or spawn is leased, replayed or woken. A walk may not have reached it yet,
so the rules for those three actions check its ancestors' flags, with `trees.is_cancelled`.
"""

from collections.abc import Iterator, Sequence
from itertools import islice

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import JobStateForbids
from raftsched.model.limits import HISTORY_SEARCH_MAX
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.state.rules.children import journal, parents
from raftsched.state.rules.executions.revoke import end_all_as_revoked, leave_ready, revoke
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.retention import kept_children
from raftsched.state.rules.stopping.cancellation import is_cancelled, set_cancelled
from raftsched.store import keys, rows
from raftsched.store.cursors import ids_with_rows, rows_beyond
from raftsched.store.executions import families, family_walks, trees, winding_down
from raftsched.store.executions.families import Family
from raftsched.store.executions.family_walks import Action, Walk
from raftsched.store.jobs import job_table, key_holders
from raftsched.v1 import child_pb2, worker_pb2

# Cancelling one child by itself takes as long as writing this many rows.
_SINGLE_COST = 8
# The families of rounds have higher ids than any execution.
_ABOVE_ALL_IDS = 1 << 63


def cancel_family(context: ApplyContext, family: Family) -> None:
    family_walks.cancel(context.writer, context.index, family)


def cancel_parent(context: ApplyContext, family: Family) -> None:
    """Cancels an open family, and stops its handler, which a cancel's bounded search of the job may have missed."""
    cancel_family(context, family)
    (execution_row,) = context.executions.get_all([execution_key := keys.pack_id(family.execution)])
    if execution_row[rows.EXECUTION_STATUS] in (ExecutionState.LEASED, ExecutionState.RUNNING):
        revoke(context, execution_key, execution_row, worker_pb2.CANCEL_REASON_REQUESTED)


def apply_cancel_children(context: ApplyContext, command: command_pb2.CancelChildren) -> Done:
    """Cancels the children of one spawn. Raises LeaseOver or InvalidField."""
    execution_row, number = parents.leased_row(context, command.execution, command.token), command.spawn
    spawn = parents.spawn_of(context, command.execution, number, field="spawn")
    entry = child_pb2.JournalEntry(type=child_pb2.JOURNAL_ENTRY_TYPE_CANCEL, name=spawn.key, spawn=number)
    journal.record(context, command.execution, command.token, execution_row, entry)
    if not spawn.cancelled:
        families.put_spawn(context.writer, spawn._replace(cancelled=True))
        family_walks.begin(context.writer, context.index, Walk(Action.CANCEL, spawn.family, number), (number, 0))
    return Done()


def is_being_cancelled(context: ApplyContext, execution: int, execution_row: bytes) -> bool:
    """Whether a cancel covers a leased execution, even if its worker does not know yet."""
    packed_job = execution_row[rows.EXECUTION_JOB]
    if execution_row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED:
        return True
    if packed_job in context.cancelling and is_cancelled(context, packed_job):
        return True
    family = families.of_execution(context.writer, execution)
    unstored = Family(execution, keys.unpack_id(packed_job), execution, depth=0)
    return trees.is_cancelled(context.writer, context.executions, family or unstored)


def cancel_below_execution(context: ApplyContext, execution_key: bytes) -> None:
    if family := families.of_execution(context.writer, keys.unpack_id(execution_key)):
        cancel_family(context, family)


def cancel_below_job(context: ApplyContext, packed_job: bytes) -> None:
    """Cancels the families of the job's unfinished executions and unresolved dead letters.

    Cancelling only the job's executions would miss a dead letter's children, because a dead letter has already ended.
    """
    job = keys.unpack_id(packed_job)
    if newest := next(_newest_families(context, job), None):
        family_walks.begin(context.writer, context.index, Walk(Action.CANCEL_JOB, job), (newest.id, 0))


def families_from(context: ApplyContext, job: int, newest: int) -> Iterator[Family]:
    """Yields the job's families from the id `newest` down."""
    cursor, prefix = context.writer.cursor(context.tables.families), families.key_of(families.BY_JOB, job)
    for key, _ in rows_beyond(cursor, prefix + keys.pack_id(newest + 1), backwards=True):
        if not key.startswith(prefix):
            return
        context.writer.written_rows += 1
        yield families.get(context.writer, keys.unpack_id(key.removeprefix(prefix)))


def cancel_children(context: ApplyContext, jobs: range) -> None:
    """Cancels those of these children that are unfinished, and the families of all of them."""
    writer, ready = context.writer, []
    for job in list(ids_with_rows(writer.cursor(context.tables.families), families.BY_JOB, jobs)):
        # A child has one family, and another for each replay that has started afresh.
        for family in list(families.of_job(writer, job)):
            cancel_family(context, family)
            _wait_for(context, job, family.execution, family.id)
    found = job_table.get_many(writer, map(keys.pack_id, jobs))
    if context.level >= levels.CLEANUPS and writer.has_rows(context.tables.key_holders):
        # The handler of a child that has ended may still be stopping, as after a run timeout.
        last = {rows.number_at(row, rows.JOB_LAST_EXECUTION): keys.unpack_id(packed_job) for packed_job, row in found}
        cursor = writer.cursor(context.tables.key_holders)
        for execution in list(ids_with_rows(cursor, key_holders.HANDLER, sorted(last))):
            _wait_for(context, last[execution], execution, 0)
    for packed_job, job_row in found:
        if job_row[rows.JOB_STATE] in (rows.JOB_WAITING, rows.JOB_PAUSED):
            set_cancelled(context, packed_job, job_row)
            writer.written_rows += _SINGLE_COST
    for execution_key, execution_row in context.executions.get_many([row[rows.JOB_LAST_EXECUTION] for _, row in found]):
        if execution_row[rows.EXECUTION_STATUS] == ExecutionState.PENDING:
            leave_ready(context, execution_key, execution_row)
            ready.append((execution_key, execution_row))
        elif execution_row[rows.EXECUTION_STATUS] not in IS_TERMINAL:
            revoke(context, execution_key, execution_row, worker_pb2.CANCEL_REASON_REQUESTED)
            writer.written_rows += _SINGLE_COST
    end_all_as_revoked(context, ready)


def _wait_for(context: ApplyContext, child: int, execution: int, family: int) -> None:
    """Keeps the parent's cleanups from starting until this execution of its child has wound down."""
    if context.level >= levels.CLEANUPS and (siblings := families.range_of(context.writer, child)):
        winding_down.begin(context.writer, execution, winding_down.Owners(family, siblings.family))


def without_cancelled(
    context: ApplyContext, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes]
) -> tuple[list[bytes], list[bytes]]:
    """Filters the executions that were picked for a lease: ends those in a cancelled tree, and returns the rest."""
    jobs = [rows.number_at(execution_row, rows.EXECUTION_JOB) for execution_row in execution_rows]
    cancelled: set[int] = set()
    for children, _ in families.ranges_among(context.writer, sorted(jobs)):
        if trees.are_cancelled(context.writer, context.executions, children):
            cancelled.update(children.jobs)
    each = list(zip(jobs, execution_keys, execution_rows, strict=True))
    end_all_as_revoked(context, [(key, row) for job, key, row in each if job in cancelled])
    kept = [(key, row) for job, key, row in each if job not in cancelled]
    return [key for key, _ in kept], [row for _, row in kept]


def has_open_family(context: ApplyContext, execution_key: bytes) -> bool:
    """Whether the execution is an unfinished parent, or an open dead letter with children.

    A cancel of such an execution is never refused, and does not wait for a worker: a handler that continued would take
    the end of its children for the end of its wait.
    """
    family = families.of_execution(context.writer, execution := keys.unpack_id(execution_key))
    if family is None or family.execution != execution or not trees.is_open(context.executions, family):
        return False
    (execution_row,) = context.executions.get_all([execution_key])
    return family.children > 0 or execution_row[rows.EXECUTION_STATUS] not in IS_TERMINAL


def keeps_children(context: ApplyContext, job: int) -> bool:
    """Whether a cancel of the job has children to reach, even if the job itself has nothing left to run."""
    return any(one.children and trees.is_open(context.executions, one) for one in _newest_families(context, job))


def _newest_families(context: ApplyContext, job: int) -> Iterator[Family]:
    return islice(families_from(context, job, _ABOVE_ALL_IDS), HISTORY_SEARCH_MAX)


def check_deletable(context: ApplyContext, job: int) -> None:
    """Raises JobStateForbids if the job's parent needs it, or if it has children that a cancel has yet to end."""
    if parent := kept_children.keepers(context, [job]).get(job):
        raise JobStateForbids(
            f"the job is a child of job {parent.job}, which still needs it; wait for that job, or delete it first",
            job=str(job),
        )
    for family in _newest_families(context, job):
        if family_walks.exists(context.writer, Action.CANCEL, family.id):
            raise JobStateForbids("the job's children are still being cancelled; try again", job=str(job))
        spawns = families.spawns(context.writer, family.id) if trees.is_open(context.executions, family) else ()
        if any(spawn.unfinished for spawn in spawns):
            raise JobStateForbids("the job has unfinished children; cancel it first", job=str(job))
