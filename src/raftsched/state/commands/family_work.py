"""Does a bounded part of the deferred work of families and journals after each log entry.

The work waits in stored queues (store/executions/families.py), each of which has its own budget. While any remains, the
leader proposes the command Tick, so that an idle cluster has log entries to run it after.

A *walk* cancels, replays, deletes or removes a family in slices. Walks take turns, so a small tree never waits for the
end of a large one. Each slice function returns the position at which its walk continues, or None when it is done.
"""

from collections.abc import Callable
from itertools import islice

from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands.dead_letters import apply_replay_dead_letters
from raftsched.state.commands.delete import delete_children
from raftsched.state.commands.fire import fire_created
from raftsched.state.context import ApplyContext
from raftsched.state.rules.children import cancelling, cleanups, orphans, replaying, spawning, waiting
from raftsched.state.rules.creation.checks import check_profiles
from raftsched.state.rules.job_keys import holders
from raftsched.state.rules.occurrences import deferral
from raftsched.state.rules.retention import kept_children
from raftsched.state.rules.row_budget import MAX_ROWS, Budget
from raftsched.store import keys, rows
from raftsched.store.executions import families, family_walks, journals, signal_rows, trees, winding_down
from raftsched.store.executions.family_walks import Action, Position, Walk
from raftsched.store.executions.replays import is_finished
from raftsched.store.jobs import job_table

# The walks' budget in one log entry, and the most children or rows that are handled between two checks of it.
ROWS = 1_500
AT_ONCE = 100
# Deleting a journal's entry reads it, and a step's result may be large.
_BYTES_AT_ONCE = 1024 * 1024
# Finding out whether a dead letter is handled takes about as long as writing this many rows.
_FLAG_ROWS = 5

# Gets the key and the value of a queue's first item. It removes and handles the item, and may queue it again, or
# returns False if the item must wait for a later log entry.
_HandleItem = Callable[[ApplyContext, bytes, bytes, Budget], bool]


def advance(context: ApplyContext) -> None:
    for queue, handle_item in _QUEUES.items():
        budget = Budget(context.writer, ROWS if queue == families.TO_WALK else MAX_ROWS)
        while not budget.is_spent and (item := next(families.scan(context.writer, queue), None)):
            if not handle_item(context, *item, budget):
                break
        if queue == families.TO_WALK:
            # The waits are checked against the executions as the walks have left them.
            context.flush()


def _walk(context: ApplyContext, key: bytes, _value: bytes, budget: Budget) -> bool:
    if key > families.key_of(families.TO_WALK, context.index + 1):
        # Every walk has had its turn in this log entry.
        return False
    walk, position = family_walks.take(context.writer, key)
    if (following := _ADVANCE[walk.action](context, walk, position, budget)) is not None:
        family_walks.begin(context.writer, context.index + 1, walk, following)
    return True


def _by_id(handle: Callable[[ApplyContext, int, bytes], None]) -> _HandleItem:
    """Adapts a function that takes the last id of an item's key, and the item's value."""

    def handle_item(context: ApplyContext, key: bytes, value: bytes, _budget: Budget) -> bool:
        context.writer.delete(context.tables.families, key)
        handle(context, keys.unpack_id(key[-keys.ID_BYTES :]), value)
        return True

    return handle_item


def _create_page(context: ApplyContext, upload: int, value: bytes) -> None:
    if created := spawning.create_page(context, upload, value):
        page, jobs = created
        if page.fire_below:
            fire_created(context, jobs, check_profiles(page), page.fire_below)


def _recheck(context: ApplyContext, family: int, value: bytes) -> None:
    waiting.recheck(context, family, value)
    cleanups.recheck(context, family)
    holders.recheck(context, family)
    orphans.recheck(context, family)


def _forget_journal(context: ApplyContext, journal: int, _value: bytes) -> None:
    writer, deleted, size_bytes = context.writer, [], 0
    for key, value in islice(families.scan(writer, families.key_of(families.JOURNAL, journal)), AT_ONCE):
        deleted.append(key)
        if (size_bytes := size_bytes + len(value)) >= _BYTES_AT_ONCE:
            break
    writer.read_bytes += size_bytes
    writer.delete_many(context.tables.families, deleted)
    if len(deleted) == AT_ONCE or size_bytes >= _BYTES_AT_ONCE:
        writer.put(context.tables.families, families.key_of(families.TO_FORGET, journal), b"")


def _visit_children(
    context: ApplyContext, walk: Walk, position: Position, budget: Budget, visit: Callable[[ApplyContext, range], None]
) -> Position | None:
    """Passes the job ids of the walk's children to `visit`. Waits for those that have yet to be created."""
    writer, (number, at) = context.writer, max(position, (1, 0))
    last = walk.spawn or families.get(writer, walk.subject).spawns
    while number <= last:
        spawn = families.get_spawn(writer, walk.subject, number)
        writer.written_rows += 1
        if at == spawn.total or _passes_over(walk, spawn):
            number, at = number + 1, 0
        elif budget.is_spent or at == spawn.created:
            return number, at
        else:
            children = next(families.ranges(writer, walk.subject, number, at))
            jobs = children.jobs[at - children.position :][:AT_ONCE]
            visit(context, jobs)
            writer.written_rows += len(jobs)
            at += len(jobs)
    return None


def _passes_over(walk: Walk, spawn: families.Spawn) -> bool:
    """No walk stops a cleanup, not even that of a delete."""
    if walk.action not in (Action.CANCEL, Action.DELETE):
        return not spawn.failed
    return spawn.is_cleanup and (walk.action == Action.CANCEL or spawn.unfinished > 0)


def _cancel(context: ApplyContext, walk: Walk, position: Position, budget: Budget) -> Position | None:
    following = _visit_children(context, walk, position, budget, cancelling.cancel_children)
    if following is None:
        kept_children.release(context, family := families.get(context.writer, walk.subject))
        if winding_down.owners_of(context.writer, family.execution):
            families.recheck_later(context.writer, family.id)
    return following


def _cancel_job(context: ApplyContext, walk: Walk, position: Position, _budget: Budget) -> Position | None:
    found = list(islice(cancelling.families_from(context, walk.subject, position[0]), AT_ONCE + 1))
    for family in found[:AT_ONCE]:
        if trees.is_open(context.executions, family):
            cancelling.cancel_parent(context, family)
    return (found[-1].id, 0) if len(found) > AT_ONCE else None


def _replay(context: ApplyContext, walk: Walk, position: Position, budget: Budget) -> Position | None:
    if deferral.is_deferred(context, keys.pack_id(families.get(context.writer, walk.subject).execution)):
        # The children wait with their parent. The end of its deferral begins the walk again.
        return None
    following = _visit_children(context, walk, position, budget, _replay_children)
    if following is None:
        families.put(context.writer, families.get(context.writer, walk.subject)._replace(replaying=False))
        families.recheck_later(context.writer, walk.subject)
    return following


def _dead_letters(context: ApplyContext, jobs: range) -> list[tuple[bytes, int]]:
    """Returns the key and the job of each unresolved dead letter of these children."""
    found = job_table.get_many(context.writer, map(keys.pack_id, jobs))
    newest = [job_row[rows.JOB_LAST_EXECUTION] for _, job_row in found if job_row[rows.JOB_STATE] == rows.JOB_FIRED]
    return [
        (key, rows.number_at(row, rows.EXECUTION_JOB))
        for key, row in context.executions.get_many(newest)
        if row[rows.EXECUTION_STATUS] == ExecutionState.DEAD_LETTER and not is_finished(row)
    ]


def _replay_children(context: ApplyContext, jobs: range) -> None:
    """A child whose replay needs a choice stays a dead letter, so its parent gets that failure again."""
    plain = command_pb2.ReplayDeadLetters()
    plain.executions = b"".join(
        key
        for key, job in _dead_letters(context, jobs)
        if not trees.journal_that_handled(context.writer, job)
        and not trees.refuses_replay(context.writer, context.executions, job, keys.unpack_id(key))
        and not replaying.refusal(context, keys.unpack_id(key), context.executions.get_all([key])[0], plain)
    )
    if plain.executions:
        apply_replay_dead_letters(context, plain)


def _flag_superseded(context: ApplyContext, jobs: range) -> None:
    """Keeps bulk replays away from the dead letters that the parent has handled or cancelled, for when it is gone."""
    writer = context.writer
    children = families.range_of(writer, jobs[0])
    is_cancelled = children is not None and families.get_spawn(writer, children.family, children.spawn).cancelled
    for key, job in _dead_letters(context, jobs):
        writer.written_rows += _FLAG_ROWS
        if is_cancelled or trees.parent_refuses_replay(writer, context.executions, job, in_bulk=True):
            writer.put(context.tables.families, families.SUPERSEDED + key, b"")


def _delete(context: ApplyContext, walk: Walk, position: Position, budget: Budget) -> Position | None:
    return _visit_children(context, walk, position, budget, delete_children)


def _remove(context: ApplyContext, walk: Walk, position: Position, budget: Budget) -> Position | None:
    """Deletes the family's rows, each before those that it refers to. Its remaining children become ordinary jobs."""
    writer, table, family = context.writer, context.tables.families, families.get(context.writer, walk.subject)
    # Wait for the family's other walks. If some children are not created yet, the family has been cancelled, and its
    # CANCEL walk lasts until they are.
    if family.replaying or any(family_walks.exists(writer, one, family.id) for one in (Action.CANCEL, Action.DELETE)):
        return position
    if winding_down.defers_removal(writer, family):
        return None
    if journal := journals.of_execution(writer, family.execution):
        if (following := _visit_children(context, walk, position, budget, _flag_superseded)) is not None:
            return following
        kept_children.remove_journal(context, journal)
    cleanups.discard(context, family.id)
    holders.end_family(context, family.id)
    orphans.unlist(context, family.id)
    writer.delete(table, families.key_of(families.BY_JOB, family.job, family.id))
    ranges = list(islice(families.ranges(writer, family.id), AT_ONCE))
    for children in ranges:
        writer.delete_many(table, families.range_keys(children))
    if len(ranges) == AT_ONCE:
        return position
    late = [key for key, _ in islice(families.scan(writer, families.own_key(family.id, families.LATE_FAILURE)), ROWS)]
    writer.delete_many(table, late)
    if len(late) == ROWS:
        return position
    # The limits on spawns, timeouts and signals bound the rest.
    for prefix in (families.own_key(family.id), families.key_of(families.SIGNAL, family.job, family.id)):
        writer.delete_many(table, found := list(families.scan_keys(writer, prefix)))
        signal_rows.discard_queues(writer, found)
    writer.delete(table, families.key_of(families.TO_RECHECK, family.id))
    return None


_ADVANCE: dict[int, Callable[[ApplyContext, Walk, Position, Budget], Position | None]] = {
    Action.CANCEL: _cancel,
    Action.CANCEL_JOB: _cancel_job,
    Action.REPLAY: _replay,
    Action.REMOVE: _remove,
    Action.DELETE: _delete,
}
_QUEUES: dict[bytes, _HandleItem] = {
    families.TO_WALK: _walk,
    families.TO_RECHECK: _by_id(_recheck),
    families.TO_CREATE: _by_id(_create_page),
    families.TO_DISCARD: _by_id(spawning.discard_page),
    families.TO_FORGET: _by_id(_forget_journal),
}
