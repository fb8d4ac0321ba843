"""Lets a flow continue as new: the same execution begins its next *round*, with a new payload and an empty journal.

The handler's call only stages the payload, and makes a wait. The round begins when that wait ends, after the worker's
snooze. So no call of the old round can come later, and a run that dies in between merely repeats the old round.

The old family and journal are given to an execution that does not exist, and are removed like those of any removed
execution. The new ones get the round's id. They take over the cleanups, the signals that no wait has returned, and
the queued values of the others.
"""

from raftsched.internal.v1.journal_pb2 import StoredJournal
from raftsched.model import limits
from raftsched.model.errors import InvalidField, JobStateForbids
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.state.rules.children import cleanups, parents, spawning
from raftsched.state.rules.children.journal import go_past_failures, journal_for
from raftsched.state.rules.executions import at_most_once
from raftsched.state.rules.occurrences import overlap
from raftsched.state.rules.retention import kept_children
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import families, family_walks, journals, replay_choices, signal_rows
from raftsched.store.executions.families import Family, Wait
from raftsched.store.executions.family_walks import Action, Walk
from raftsched.store.jobs import movable_payloads
from raftsched.v1.child_pb2 import ContinueAsNewRequest

# Distinguishes the wait for the next round from every wait of a handler.
WAIT_REPEAT = 0xFFFFFFFF
_HEAD_BYTES = 2 * keys.ID_BYTES


def apply_continue_as_new(context: ApplyContext, command: ContinueAsNewRequest) -> Done:
    """Stages the next round. Raises LeaseOver, InvalidField or JobStateForbids."""
    writer, execution = context.writer, command.execution_id
    execution_row = parents.leased_row(context, execution, command.token)
    if len(command.payload) > (limit := limits.PAYLOAD_MAX_BYTES):
        raise InvalidField(f"is larger than {limit:,} bytes", field="payload", limit=str(limit))
    if at_most_once.applies_to(context, execution_row):
        problem = "cannot continue as new, because its job has at_most_once and the handler would start again"
        raise InvalidField(f"{problem}; unset at_most_once, or send another job", field="execution_id")
    family = parents.family_for(context, execution, execution_row)
    spawns = families.spawns(writer, family.id)
    writer.written_rows += len(spawns)
    if family.replaying or any(not one.cancelled and (one.unfinished or one.shown < one.failed) for one in spawns):
        raise JobStateForbids(
            "A flow cannot continue as new while a child is unfinished, or has a failure that no wait has reported."
            " Wait for the children first, or cancel them."
        )

    parents.keep(context, family)
    go_past_failures(context, journal_for(context, execution, execution_row), command.token)
    head = id_columns.pack_ids((command.token, families.FIRST_ROUND_ID + context.token))
    writer.put(context.tables.families, families.own_key(family.id, families.NEXT_ROUND), head + command.payload)
    wait = Wait(command.token, context.now_ms, through_spawn=family.spawns, repeat=WAIT_REPEAT)
    writer.put(context.tables.families, families.wait_key(family), wait.pack())
    return Done()


def begin_if_staged(context: ApplyContext, family: Family, wait: Wait, execution_row: bytes) -> None:
    """Call when the execution's wait has ended, before it becomes ready."""
    writer, table = context.writer, context.tables.families
    staged = writer.get(table, families.own_key(family.id, families.NEXT_ROUND)) if wait.repeat == WAIT_REPEAT else b""
    if not staged or (head := keys.unpack_pair(staged[:_HEAD_BYTES]))[0] != wait.token:
        return
    writer.read_bytes += len(staged)
    execution, round_id = family.execution, head[1]
    old = journal_for(context, execution, execution_row)
    execution_row = _with_payload(context, keys.pack_id(execution), execution_row, staged[_HEAD_BYTES:])
    digest = journals.payload_digest(writer, execution, execution_row)
    journal = StoredJournal(id=round_id, execution=execution, payload_digest=digest, strict=True)
    journal.round, journal.round_token = old.round + 1, wait.token
    successor = Family(round_id, family.job, execution, family.depth)
    _pass_signals(context, family, journal, execution_row)
    cleanups.hand_over(context, family, successor)
    parents.keep(context, successor)
    journals.put(writer, journal)

    writer.delete(table, families.wait_key(family))
    spawning.discard_uploads(context, family)
    old.execution = round_id
    journals.put(writer, old)
    families.put(writer, family := family._replace(execution=round_id))
    kept_children.release(context, family)
    family_walks.begin(writer, context.index, Walk(Action.REMOVE, family.id))


def _with_payload(context: ApplyContext, execution_key: bytes, execution_row: bytes, payload: bytes) -> bytes:
    """Stores and returns the execution with its new payload, and without the old round's failures and checkpoint."""
    movable_payloads.delete(context.writer, movable_payloads.execution_owner(execution_key))
    for table in (context.tables.losses, context.tables.progress):
        context.writer.delete(table, execution_key)
    cleared = rows.changed_execution(execution_row, attempt=1, failures=0, lost_leases=0, error="")
    context.executions.put(
        execution_key, rows.without_flags(cleared, rows.OLD_PAYLOAD | rows.FAILING_STEP), same_state=True
    )
    overlap.set_own_payload(context, execution_key, payload)
    return context.executions.get_all([execution_key])[0]


def _pass_signals(context: ApplyContext, family: Family, journal: StoredJournal, execution_row: bytes) -> None:
    """Replaces the signals that the old round has consumed by their next values, which count for the new payload."""
    writer, table, received = context.writer, context.tables.families, signal_rows.received(context.writer, family)
    own, next_own = (families.key_of(families.SIGNAL, family.job, owner) for owner in (family.id, journal.id))
    for name, key, _ in list(replay_choices.signals_of(writer, family.execution, execution_row)):
        if repeat := received.get(name):
            # That repeat came before all queued values.
            writer.put(table, key + signal_rows.ARRIVAL, repeat)
        elif name in received:
            signal_rows.advance(writer, key)
        signal_rows.readdress(writer, key, journal.payload_digest)
    for key, value in list(families.scan(writer, own)):
        writer.put(table, next_own + key.removeprefix(own), value)
        writer.read_bytes += len(value)
    signal_rows.detach_queues(writer, own)
