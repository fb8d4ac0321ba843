"""Keeps the jobs that a flow has named for the case of its cancel, and starts them once its other work has stopped.

A flow's *cleanups* are the pages of an upload that stays open (spawning.py). When the execution becomes CANCELLED, by
whichever rule, they are sealed as its last spawn. From then on they count as unfinished children, so they hold the
tree's job key (job_keys/holders.py) and count against its overlap policy (orphans.py). A wait of the flow's parent
lasts until they have ended, and so does a wait for a cancelled ancestor.

They become jobs only when the execution's handlers have stopped, and its other children have ended and *wound down*
(store/executions/winding_down.py). So no step of the tree overtakes them, and a child's cleanups precede its parent's.

Invariant: a family with sealed cleanups is winding down until they have ended, and is not removed before.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.journal_pb2 import StoredJournalEntry
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.children import orphans, parents, spawning
from raftsched.state.rules.children.journal import Run
from raftsched.store import keys, rows
from raftsched.store.cursors import ids_with_rows
from raftsched.store.executions import families, family_walks, journals, winding_down
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.families import Family, Spawn, Upload
from raftsched.store.executions.family_walks import Action, Walk
from raftsched.store.jobs import key_holders
from raftsched.v1.child_pb2 import (
    JOURNAL_ENTRY_TYPE_CLEANUP,
    JOURNAL_ENTRY_TYPE_SPAWN,
    JOURNAL_OUTCOME_DONE,
    JOURNAL_OUTCOME_PENDING,
    JournalEntry,
)

# The key under which the journal and the lists of children show the cleanups.
SPAWN_KEY = "raftsched.cleanup"


def name(context: ApplyContext, command: command_pb2.SetCleanup) -> Family | None:
    """Names or withdraws a cleanup. Returns the family if that is cancelled already. Raises LeaseOver or InvalidField.

    A cancel may come during a step, right before the handler names the cleanup for that step.
    """
    writer, execution = context.writer, command.execution
    stopping_row = _stopping_row(context, execution, command.token)
    execution_row = stopping_row or parents.leased_row(context, execution, command.token)
    run = Run(context, execution, command.token, execution_row)
    entry = JournalEntry(type=JOURNAL_ENTRY_TYPE_CLEANUP, name=command.name, repeat=command.repeat)
    stored = run.find(journals.identity_of(entry.type, entry.name, entry.repeat))
    if stored and stored.entry.outcome == JOURNAL_OUTCOME_DONE:
        return None
    family = parents.family_for(context, execution, execution_row)
    upload = families.named_cleanups(context.writer, family.id) or Upload(context.token, 0, 0)
    page_key = families.key_of(families.PAGE, upload.id) + families.hashed(command.name)
    others = upload.size - writer.cursor(context.tables.families).set_key(page_key)
    run.check_room()
    if is_named := command.HasField("create"):
        _check(context, family, command.create, execution_row, others)
        entry.handler = command_pb2.Profile.FromString(command.create.profiles[0]).handler

    parents.keep(context, family)
    if stored:
        stored.entry.outcome, stored.entry.handler = JOURNAL_OUTCOME_DONE, entry.handler
        run.replace(stored)
    else:
        run.record(entry)
    if is_named:
        spawning.put_page(context, page_key, command.create)
    else:
        writer.delete(context.tables.families, page_key)
    writer.put(context.tables.families, _upload_key(family.id), upload._replace(size=others + is_named).pack())
    if not stopping_row:
        return None
    family_walks.cancel(writer, context.index, family)
    return _wind_down(context, family.id)


def _stopping_row(context: ApplyContext, execution: int, token: int) -> bytes | None:
    """Returns the execution's row if a cancel has ended this lease, and the handler still runs."""
    if not any(one.token == token for one in key_holders.handlers_of(context.writer, execution)):
        return None
    execution_row = context.executions.get(keys.pack_id(execution))
    row = rows.ExecutionRow.unpack(execution_row) if execution_row else None
    return execution_row if row and (row.status, row.token) == (ExecutionState.CANCELLED, token) else None


def _check(
    context: ApplyContext, family: Family, create: command_pb2.CreateJobs, parent_row: bytes, others: int
) -> None:
    if spawning.check_page(context, create, parent_row) != 1:
        raise InvalidField("must be one job", field="cleanup")
    for count, limit, problem in (
        (others, limits.CLEANUPS_MAX, "an execution can have at most {:,} cleanups; let one of them do more"),
        (family.depth, limits.CHILD_DEPTH_MAX, "a cleanup is a child, and children can be nested at most {:,} deep"),
    ):
        if count >= limit:
            raise InvalidField(problem.format(limit), field="cleanup", limit=str(limit))


def on_cancelled(context: ApplyContext, cancelled: ExecutionBatch) -> None:
    """Lets executions wind down that have just become CANCELLED. Their families are flagged already."""
    writer, ids = context.writer, sorted(cancelled.ids.tolist())
    stopping = set(ids_with_rows(writer.cursor(context.tables.key_holders), key_holders.HANDLER, ids))
    for execution, family in families.among_executions(writer, ids):
        if family.children or execution in stopping or families.named_cleanups(context.writer, family.id):
            _wind_down(context, family.id)
        stopping.discard(execution)
    for execution, job in zip(cancelled.ids.tolist(), cancelled["job"].tolist(), strict=True) if stopping else ():
        if execution in stopping and (siblings := families.range_of(writer, job)):
            winding_down.begin(writer, execution, winding_down.Owners(0, siblings.family))


def _wind_down(context: ApplyContext, family_id: int) -> Family:
    """Seals the cleanups, or corrects their number. Returns the family as it is then."""
    writer, family = context.writer, families.get(context.writer, family_id)
    sealed, upload = families.cleanup_spawn(writer, family), families.named_cleanups(context.writer, family_id)
    if upload and (upload.size or sealed):
        number, before = (sealed.number, sealed.total) if sealed else (family.spawns + 1, 0)
        families.put(writer, family := family._replace(spawns=number, children=family.children - before + upload.size))
        families.put_spawn(writer, Spawn(family_id, number, upload.size, key=SPAWN_KEY, is_cleanup=True))
    siblings = families.range_of(writer, family.job)
    winding_down.begin(writer, family.execution, winding_down.Owners(family_id, siblings.family if siblings else 0))
    orphans.on_parent_ended(context, family, is_cancelled=True)
    return family


def recheck(context: ApplyContext, family_id: int) -> None:
    """Starts the family's cleanups if nothing else is left, and ends its winding down after them."""
    writer, family = context.writer, families.find(context.writer, family_id)
    if family is None:
        return
    if owners := winding_down.owners_of(writer, family.execution):
        winding_down.update_cleaning(writer, family.execution, owners)
    if winding_down.first_child(writer, family_id):
        return
    if owners:
        if family_walks.exists(writer, Action.CANCEL, family_id):
            # The walk may yet find work below a child that has ended.
            return
        spawns = families.spawns(writer, family_id)
        writer.written_rows += len(spawns)
        is_busy = any(spawn.unfinished and not spawn.is_cleanup for spawn in spawns)
        if is_busy or any(key_holders.handlers_of(writer, family.execution)):
            return
        if (sealed := families.cleanup_spawn(writer, family)) and sealed.unfinished:
            _start(context, family, sealed)
            return
        winding_down.end(writer, family.execution, owners)
    if winding_down.takes_removal(writer, family_id):
        family_walks.begin(writer, context.index, Walk(Action.REMOVE, family_id))


def _start(context: ApplyContext, family: Family, sealed: Spawn) -> None:
    """Harmless to repeat."""
    if (upload := families.named_cleanups(context.writer, family.id)) is None:
        return
    context.writer.delete(context.tables.families, _upload_key(family.id))
    spawning.create_later(context, family.id, sealed.number, upload)
    if journal := journals.of_execution(context.writer, family.execution):
        entry = JournalEntry(type=JOURNAL_ENTRY_TYPE_SPAWN, name=SPAWN_KEY, spawn=sealed.number)
        entry.outcome, entry.children.total = JOURNAL_OUTCOME_DONE, sealed.total
        entry.start_time.FromMilliseconds(context.now_ms)
        entry.end_time.CopyFrom(entry.start_time)
        stored = StoredJournalEntry(entry=entry)
        journals.append(context.writer, journal, journals.identity_of(entry.type, entry.name), stored)


def reopen_before(context: ApplyContext, journal: int, forgotten: JournalEntry) -> None:
    """Lets the next run name a cleanup again, if a replay has forgotten the call that replaced or withdrew it.

    Otherwise the journal would answer the earlier call, and the steps after it would run again without their cleanup.
    """
    if forgotten.type == JOURNAL_ENTRY_TYPE_CLEANUP and forgotten.repeat:
        identity = journals.identity_of(forgotten.type, forgotten.name, forgotten.repeat - 1)
        if (kept := journals.find(context.writer, journal, identity)) and kept.entry.handler:
            kept.entry.outcome = JOURNAL_OUTCOME_PENDING
            journals.replace(context.writer, journal, kept)


def on_replayed(context: ApplyContext, dead_letter: int, left: Family, replay: int) -> None:
    """Lets the replay's cleanups wait for the dead letter's handler, and for the children of a family it has left."""
    writer, family = context.writer, families.of_execution(context.writer, replay)
    if family is None or not families.named_cleanups(context.writer, family.id):
        return
    if family.id != left.id or any(key_holders.handlers_of(writer, dead_letter)):
        winding_down.begin(writer, dead_letter, winding_down.Owners(left.id * (family.id != left.id), family.id))


def hand_over(context: ApplyContext, family: Family, successor: Family) -> None:
    """Gives the cleanups to the flow's next family, and stores that if there are any."""
    if upload := families.named_cleanups(context.writer, family.id):
        parents.keep(context, successor)
        context.writer.delete(context.tables.families, _upload_key(family.id))
        context.writer.put(context.tables.families, _upload_key(successor.id), upload.pack())


def discard(context: ApplyContext, family: int) -> None:
    """Call before the family's rows are deleted."""
    if upload := families.named_cleanups(context.writer, family):
        spawning.discard(context, _upload_key(family), upload)


def _upload_key(family: int) -> bytes:
    return families.own_key(family, families.CLEANUPS)
