"""Carries the replay of a dead letter over to its parent's counts, and to its own journal and family.

A replay either *continues* or starts *afresh*. One that continues takes the journal and the family over, and reopens
the failures that the handler has not gone past. One that starts afresh gets only the signals that no wait has returned,
the cleanups, and the keys of the steps that have not succeeded.

A replay that continues can first forget the end of the journal, and so begin at a step or a wait.
store/executions/journal_cuts.py finds that end, and replay_choices.py the replays that need the operator's choice.
"""

from collections.abc import Iterable

from raftsched.internal.v1.command_pb2 import ReplayDeadLetters
from raftsched.internal.v1.journal_pb2 import StoredJournal
from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.rules.children import cancelling, cleanups, orphans, parents
from raftsched.state.rules.children.journal import journal_for, unhandle_spawn
from raftsched.state.rules.executions import borrowing
from raftsched.state.rules.retention import kept_children
from raftsched.store import keys, rows
from raftsched.store.executions import (
    families,
    family_walks,
    journal_cuts,
    journals,
    replay_choices,
    signal_rows,
    trees,
)
from raftsched.store.executions.families import Family
from raftsched.store.executions.family_walks import Action, Walk
from raftsched.store.executions.replays import is_finished
from raftsched.v1.child_pb2 import (
    JOURNAL_ENTRY_TYPE_STEP,
    JOURNAL_OUTCOME_DONE,
    JOURNAL_OUTCOME_PENDING,
    JOURNAL_OUTCOME_RESULT_LOST,
    JOURNAL_OUTCOME_TIMED_OUT,
)
from raftsched.v1.execution_pb2 import RESULT_ENCODING_JSON


def refusal(context: ApplyContext, execution: int, execution_row: bytes, how: ReplayDeadLetters) -> str:
    """Says why the dead letter's journal rules out this replay; empty if it does not. A cut has checks of its own."""
    if context.level < levels.CHOSEN_REPLAYS or how.from_entry:
        return ""
    return replay_choices.refusal(
        context.writer, execution, execution_row, keep_journal=how.keep_journal, afresh=how.afresh
    )


def on_replayed(
    context: ApplyContext, execution: int, execution_row: bytes, replay: int, how: ReplayDeadLetters
) -> None:
    """Updates the journals and families after a dead letter was replayed."""
    writer = context.writer
    _count_as_unfinished(context, rows.number_at(execution_row, rows.EXECUTION_JOB))
    if signal_rows.is_triggered(writer, execution):
        signal_rows.set_triggered(writer, replay)
    afresh, is_chosen = how.afresh, context.level >= levels.CHOSEN_REPLAYS
    if is_chosen and not how.from_entry:
        signal_rows.forget(writer, replay_choices.outdated_early_signals(writer, execution, execution_row))
    if journals.of_execution(writer, execution) or journals.predates_journals(writer, execution):
        journal = journal_for(context, execution, execution_row)
        (replay_row,) = context.executions.get_all([keys.pack_id(replay)])
        digest = journals.payload_digest(writer, replay, replay_row)
        if journal.payload_digest != digest and not (is_chosen and (how.keep_journal or how.from_entry)):
            # Where a choice is needed, `refusal` lets only an empty journal get here without one.
            afresh = True
        if is_chosen and not how.from_entry and (afresh or journal.payload_digest != digest):
            returned = replay_choices.received(writer, journal)
            forgotten = replay_choices.forgotten_signals(writer, journal, execution_row, returned)
            _forget_signals(context, journal, execution_row, forgotten.values())
        if not afresh:
            _continue_journal(context, journal, replay, digest)
        elif context.level >= levels.DETAILED_JOURNALS:
            _leave_journal(context, journal, journal_for(context, replay, replay_row))
    if family := families.of_execution(writer, execution):
        (_leave_family if afresh else _continue_family)(context, family, replay)
        cleanups.on_replayed(context, execution, family, replay)


def forget_from(context: ApplyContext, execution: int, execution_row: bytes, from_entry: str) -> None:
    """Forgets a dead letter's journal from this entry on, just before its replay.

    Raises InvalidField, and has then written nothing.
    """
    writer = context.writer
    journal = journals.of_execution(writer, execution)
    cut = journal_cuts.find(writer, context.level, journal, execution_row, from_entry)
    assert journal is not None, "a dead letter without a journal has no cut"
    identities = [journal_cuts.identity_of(stored.entry) for stored in cut.forgotten]
    for identity, stored in zip(identities, cut.forgotten, strict=True):
        journals.remove(writer, journal.id, identity, stored)
        if stored.entry.type == JOURNAL_ENTRY_TYPE_STEP and context.level >= levels.DETAILED_JOURNALS:
            journals.put_forgotten(writer, journal.id, identity, stored)
    for name, position in cut.kept_calls.items():
        journals.index(writer, journal.id, journals.identity_of(JOURNAL_ENTRY_TYPE_STEP, name), position)
    for stored in cut.forgotten:
        cleanups.reopen_before(context, journal.id, stored.entry)
    for spawned in cut.spawns:
        journals.replace(writer, journal.id, spawned)
    journal.length, journal.is_open_ended = cut.forgotten[0].entry.position, False
    journal.value_bytes = max(0, journal.value_bytes - sum(journals.value_bytes(one.entry) for one in cut.forgotten))
    journals.put(writer, journal)
    if family := families.of_execution(writer, execution):
        # A wait that is made anew gets a new deadline.
        if (current := families.wait_of(writer, family)) and current.identity in identities:
            writer.delete(context.tables.families, families.wait_key(family))
        for stored in cut.forgotten:
            if stored.entry.signal:
                writer.delete(context.tables.families, signal_rows.received_key(family, stored.entry.signal))
    _forget_signals(context, journal, execution_row, cut.signals.values())


def _forget_signals(context: ApplyContext, journal: StoredJournal, execution_row: bytes, own: Iterable[bytes]) -> None:
    """Queued values move up, unless they were sent for another payload, or are duplicates of the forgotten one."""
    writer = context.writer
    for key in own:
        queue, receiver = signal_rows.queue_at(writer, key), signal_rows.receiver_at(writer, key)
        if (
            queue
            and receiver
            and receiver.payload_digest == replay_choices.next_digest(writer, journal, execution_row)
            and not signal_rows.has_only_duplicates(writer, key, queue, journal.round)
        ):
            signal_rows.advance(writer, key)
        else:
            signal_rows.forget(writer, [key])


def before_payload_change(context: ApplyContext, job_row: bytes) -> None:
    """Stores the payload's hash for the job's newest execution, if that is too old to have a journal with the hash."""
    execution = keys.unpack_id(execution_key := job_row[rows.JOB_LAST_EXECUTION])
    if execution and journals.predates_journals(context.writer, execution):
        execution_row = context.executions.get(execution_key)
        if execution_row and not is_finished(execution_row):
            journals.put(context.writer, journal_for(context, execution, execution_row))


def _count_as_unfinished(context: ApplyContext, job: int) -> None:
    writer = context.writer
    if siblings := families.range_of(writer, job):
        # A parent that has ended cannot get the failures anew, so those of the siblings stay handled.
        is_open = trees.is_open(context.executions, family := families.get(writer, siblings.family))
        if is_open and (journal := trees.journal_that_handled(writer, job)):
            unhandle_spawn(context, journal, families.get_spawn(writer, siblings.family, siblings.spawn))
        families.count_replay(writer, siblings, job)
        orphans.on_child_replayed(context, family)


def _continue_journal(context: ApplyContext, journal: StoredJournal, replay: int, payload_digest: bytes) -> None:
    writer = context.writer
    journal.is_replayed = True
    journals.put(writer, journal)
    journal.execution, journal.is_replayed, journal.lease_key = replay, False, b""
    journal.payload_digest = payload_digest
    journals.put(writer, journal)
    for stored in journals.unhandled(writer, journal.id):
        entry = stored.entry
        if entry.outcome == JOURNAL_OUTCOME_TIMED_OUT:
            entry.outcome = JOURNAL_OUTCOME_PENDING
            entry.ClearField("deadline")
            entry.ClearField("end_time")
        elif entry.outcome == JOURNAL_OUTCOME_RESULT_LOST:
            # From CHOSEN_REPLAYS on, such a replay is refused.
            entry.outcome, entry.value, entry.encoding = JOURNAL_OUTCOME_DONE, b"null", RESULT_ENCODING_JSON
        journals.replace(writer, journal.id, stored)


def _leave_journal(context: ApplyContext, left: StoredJournal, empty: StoredJournal) -> None:
    """Keeps the entries for as long as the replay, because they decide the keys of its steps (step_keys.py)."""
    has_rows = left.length or left.id != left.execution
    if has_rows or left.earlier:
        left.is_replayed = True
        empty.earlier[:] = [left.id, *left.earlier] if has_rows else left.earlier
        empty.round, empty.round_token = left.round, left.round_token
        # A step may have begun without an entry, under a key of its own.
        empty.unclaimed_token = left.unclaimed_token
        if left.HasField("strict"):
            empty.strict = left.strict
        journals.put(context.writer, left)
        journals.put(context.writer, empty)


def _continue_family(context: ApplyContext, family: Family, replay: int) -> None:
    writer = context.writer
    families.put(writer, family._replace(execution=replay, replaying=True))
    writer.put(writer.tables.families, families.key_of(families.BY_EXECUTION, replay), keys.pack_id(family.id))
    timed_out = families.scan(writer, families.own_key(family.id, families.TIMED_OUT))
    writer.delete_many(writer.tables.families, [key for key, _ in timed_out])
    family_walks.begin(writer, context.index, Walk(Action.REPLAY, family.id))
    borrowing.watch(context, [replay])


def _leave_family(context: ApplyContext, family: Family, replay: int) -> None:
    cancelling.cancel_family(context, family)
    kept_children.release(context, family)
    cleanups.hand_over(context, family, Family(replay, family.job, replay, family.depth))
    # The signals of a recurring or triggered run belong to its family, and their senders will not send them again.
    old, new = (families.key_of(families.SIGNAL, family.job, owner) for owner in (family.id, replay))
    for key, value in list(families.scan(context.writer, old)):
        parents.keep(context, Family(replay, family.job, replay, family.depth))
        context.writer.put(context.tables.families, new + key.removeprefix(old), value)
        context.writer.read_bytes += len(value)
    signal_rows.detach_queues(context.writer, old)
