"""Records steps in the journal. A worker begins a step by claiming its dedup key, and ends it by completing that key.

A run may call a name again after it has failed. Each such call has its own entry, with a higher `repeat`, and only the
newest entry of a name ever changes. A command may lack its `StepCall`. A failed step then stays PENDING.

A success can stand for the claim of the run's next new step, if that claim would only have appended an entry. The
*unclaimed* step then gets its entry with its own completion, or with a claim that its worker sends if it takes long.

Until then the journal is *open-ended*. If the run is cut off, it stays so until the next entry, and no new patch
applies at its end: the step that the patch replaces may have taken effect.
"""

from raftsched.internal.v1.command_pb2 import ClaimKey, CompleteKey
from raftsched.internal.v1.journal_pb2 import StoredJournalEntry
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField, JobStateForbids, KeyNotOwned
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done, KeyClaimed, NextStepClaimed
from raftsched.state.rules.children import cancelling, parents, step_keys, tries
from raftsched.state.rules.children.journal import Run, go_past_failures
from raftsched.state.rules.circuits import of_work
from raftsched.store import keys, rows
from raftsched.store.executions import families, journals
from raftsched.store.executions.dedup_rows import DedupRow
from raftsched.v1.child_pb2 import (
    JOURNAL_ENTRY_TYPE_STEP,
    JOURNAL_OUTCOME_DONE,
    JOURNAL_OUTCOME_FAILED,
    JOURNAL_OUTCOME_PENDING,
    JOURNAL_OUTCOME_RESULT_LOST,
    JournalEntry,
    StepError,
)
from raftsched.v1.execution_pb2 import RESULT_ENCODING_JSON

# A step's key is the execution's idempotency key, this separator, and the step's name.
SEPARATOR = "/step/"
_DONE = Done()


def claim(context: ApplyContext, command: ClaimKey, unjournaled: DedupRow | None) -> KeyClaimed | None:
    """Begins a step under a valid lease, or returns its result. Returns None if the key is no step of a journal.

    `unjournaled` is the key's own row, in which earlier releases kept a step's result. Raises JobStateForbids or
    InvalidField.
    """
    if not command.keep_while_unfinished or not (found := _step_of(context, command, command.execution)):
        return None
    name, execution_row = found
    run, call = Run(context, command.execution, command.token, execution_row), command.step
    stored = run.find(identity := _identity(name))
    entry = JournalEntry(
        type=JOURNAL_ENTRY_TYPE_STEP,
        name=name,
        repeat=call.repeat,
        outcome=JOURNAL_OUTCOME_PENDING,
        concurrent=call.concurrent,
        nested=call.nested,
    )
    if (
        not stored
        and unjournaled
        and unjournaled.completed
        and journals.predates_journals(context.writer, run.journal.id)
    ):
        entry.value, entry.encoding = unjournaled.result, RESULT_ENCODING_JSON
        run.record(entry)
        stored = run.find(identity)
    if stored and stored.entry.outcome in (JOURNAL_OUTCOME_DONE, JOURNAL_OUTCOME_RESULT_LOST):
        return KeyClaimed(False, True, stored.entry.value, stored.token, families.NEVER_MS)
    if cancelling.is_being_cancelled(context, command.execution, execution_row):
        raise JobStateForbids("The execution is being cancelled, so it cannot begin a step.")
    wants_own = call.uses_own_key and context.level >= levels.DETAILED_JOURNALS
    # A step that has begun outside a journal has had the run's key.
    key = step_keys.decide(context.writer, run.journal, identity, stored, wants_own=wants_own and not unjournaled)
    if (key.is_own or (run.journal.unclaimed_token and not stored)) and not wants_own:
        # This worker would repeat the effect under another key, so it must leave the step to a newer one.
        return KeyClaimed(False, False, b"", 0, 0)
    step_key = key.text(run.journal, command.key.partition(SEPARATOR)[0], name)
    granted = KeyClaimed(True, False, b"", command.token, families.NEVER_MS, _is_spared(context, run), step_key)
    if stored and stored.token == command.token and call.repeat <= stored.entry.repeat:
        # The claim has arrived before.
        return granted

    run.check_room()
    go_past_failures(context, run.journal, command.token)
    # The step's own earlier failure may just have become handled.
    stored = stored and run.find(identity)
    if stored is None:
        run.append(identity, entry, key)
    elif stored.entry.handled:
        entry.repeat = stored.entry.repeat + 1
        run.append(identity, entry, key)
    else:
        entry.position, entry.repeat = stored.entry.position, stored.entry.repeat
        entry.concurrent |= stored.entry.concurrent
        entry.start_time.FromMilliseconds(context.now_ms)
        stored.entry.CopyFrom(entry)
        stored.token, (stored.has_own_key, stored.key_renewals) = command.token, key
        run.replace(stored)
    if not command.HasField("step"):
        _index_by_lease(context, run, _lease_key(command))
    return granted


def complete(context: ApplyContext, command: CompleteKey) -> Done | NextStepClaimed | None:
    """Ends a step. Returns None if the key is no step of a journal. Raises KeyNotOwned or InvalidField.

    A result counts even after the lease has ended, unless another run has claimed the step since.
    """
    call = command.step
    execution = call.execution_id or int.from_bytes(
        context.writer.get(context.tables.families, _lease_key(command)) or b""
    )
    if not execution or not (found := _step_of(context, command, execution)):
        return None
    name, execution_row = found
    run, identity = Run(context, execution, command.token, execution_row), _identity(name)
    if (stored := run.find(identity)) is None and run.journal.is_replayed:
        # The replay has forgotten the step.
        raise KeyNotOwned(key=command.key)
    is_unclaimed = stored is None and call.is_unclaimed and run.journal.unclaimed_token == command.token
    if (stored := _unclaimed_entry(context, run, name) if is_unclaimed else stored) is None:
        return None
    if stored.token != command.token:
        raise KeyNotOwned(key=command.key)
    if call.HasField("error"):
        check_error(call.error)
    entry = stored.entry
    is_failure = call.HasField("error") and not call.result_lost
    if entry.outcome != JOURNAL_OUTCOME_PENDING or (is_failure and call.repeat < entry.repeat):
        # The completion has arrived before.
        return _DONE

    _give_outcome(context, run, entry, command)
    if entry.outcome == JOURNAL_OUTCOME_FAILED and _is_handled_at_once(context, run, stored):
        entry.handled = True
    has_grown, claims_next = run.count_value(entry), call.claims_next and _may_claim_next(context, run, entry)
    if claims_next:
        run.journal.unclaimed_token, run.journal.unclaimed_ms = command.token, context.now_ms
        run.journal.is_open_ended = True
    elif is_unclaimed:
        run.journal.unclaimed_token = run.journal.unclaimed_ms = 0
        # The next run may have read the journal without this entry.
        newest = rows.number_at(execution_row, rows.EXECUTION_TOKEN)
        run.journal.is_open_ended = newest != command.token and parents.is_leased(execution_row, newest)
    if is_unclaimed:
        journals.append(context.writer, run.journal, identity, stored)
    else:
        run.replace(stored)
        if has_grown or claims_next:
            journals.put(context.writer, run.journal)
    return NextStepClaimed(step_keys.FIRST_KEY.seed(run.journal)) if claims_next else _DONE


def _is_handled_at_once(context: ApplyContext, run: Run, failed: StoredJournalEntry) -> bool:
    """A run that is cut off before its next call must not give the step another try.

    A worker that gives steps their own keys reopens the failure if its handler ends without another call (rule J10).
    """
    is_known = failed.has_own_key and context.level >= levels.FAILED_TRIES
    return is_known and parents.is_leased(run.execution_row, run.token)


def _unclaimed_entry(context: ApplyContext, run: Run, name: str) -> StoredJournalEntry:
    """Returns the entry that a claim would have appended."""
    stored = StoredJournalEntry(token=run.token, has_own_key=True)
    entry = stored.entry
    entry.type, entry.name, entry.outcome = JOURNAL_ENTRY_TYPE_STEP, name, JOURNAL_OUTCOME_PENDING
    # The clock may have been set back since.
    entry.start_time.FromMilliseconds(min(run.journal.unclaimed_ms, context.now_ms))
    return stored


def _give_outcome(context: ApplyContext, run: Run, entry: JournalEntry, command: CompleteKey) -> None:
    call = command.step
    entry.concurrent |= call.concurrent
    if call.end_order and context.level >= levels.DETAILED_JOURNALS:
        entry.end_order = call.end_order
    entry.end_time.FromMilliseconds(context.now_ms)
    if call.HasField("error"):
        entry.outcome = JOURNAL_OUTCOME_RESULT_LOST if call.result_lost else JOURNAL_OUTCOME_FAILED
        entry.error.CopyFrom(call.error)
        if call.is_retried and not call.result_lost and context.level >= levels.FAILED_TRIES:
            # Even in a later run, the next try must get an entry of its own.
            entry.handled = True
            tries.on_failure(context, run, entry)
    else:
        entry.outcome, entry.value, entry.encoding = JOURNAL_OUTCOME_DONE, command.result, RESULT_ENCODING_JSON
        # A worker that sends no `StepCall` would not report a run that has left its journal; see `reset_attempts`.
        if command.HasField("step"):
            run.reset_attempts()
        tries.on_success(context, run, entry)


def _may_claim_next(context: ApplyContext, run: Run, finished: JournalEntry) -> bool:
    """Whether a claim of any new step would now be granted with its first key, and change nothing but its own entry."""
    journal, execution_row = run.journal, run.execution_row
    return (
        context.level >= levels.UNCLAIMED_STEPS
        and finished.outcome == JOURNAL_OUTCOME_DONE
        and journal.length + 1 < limits.JOURNAL_MAX_ENTRIES
        and not run.why_full()
        # The end of this run must not close a journal that another has left open-ended.
        and not run.may_lack_step
        and parents.is_leased(execution_row, run.token)
        and step_keys.are_all_new(context.writer, journal)
        and not _is_spared(context, run)
        and not journals.unhandled(context.writer, journal.id, run.token)
        and not cancelling.is_being_cancelled(context, journal.execution, execution_row)
    )


def _is_spared(context: ApplyContext, run: Run) -> bool:
    return bool(context.limits.circuits.breakers) and of_work.spares(context, run.execution_row)


def _identity(name: str) -> bytes:
    return journals.identity_of(JOURNAL_ENTRY_TYPE_STEP, name)


def is_own_key(context: ApplyContext, command: ClaimKey, occurrence: bytes) -> bool:
    """Whether an ordinary dedup key is the idempotency key of one of the claiming run's steps or later rounds."""
    run_key = "{}@{}".format(*keys.unpack_pair(occurrence))
    return context.level >= levels.ROUNDS and step_keys.is_own(command.key, run_key)


def refuse_step_call(command: ClaimKey | CompleteKey) -> None:
    """Raises InvalidField if the command has a `step`. Call it for a key that is no step of a journal."""
    if command.HasField("step"):
        raise InvalidField(
            f"is only for the key IDEMPOTENCY_KEY{SEPARATOR}NAME in the execution's namespace, claimed with"
            " keep_while_unfinished under a lease that has a journal",
            field="step",
        )


def check_error(error: StepError) -> None:
    """Raises InvalidField."""
    for field, size, limit, unit in (
        ("message", len(error.message.encode()), limits.ERROR_MAX_BYTES, "bytes"),
        ("error_class", len(error.error_class), limits.ERROR_CLASS_MAX_LENGTH, "characters"),
        ("details", len(error.details), limits.STEP_ERROR_DETAILS_MAX_BYTES, "bytes"),
    ):
        if size > limit:
            raise InvalidField(f"may have at most {limit:,} {unit}", field=f"step.error.{field}", limit=str(limit))


def _step_of(context: ApplyContext, command: ClaimKey | CompleteKey, execution: int) -> tuple[str, bytes] | None:
    """Returns the step's name and the execution's row, if the key is a step in that execution's journal."""
    if not journals.covers(context.writer, command.token):
        return None
    if (execution_row := context.executions.get(keys.pack_id(execution))) is None:
        return None
    job = rows.number_at(execution_row, rows.EXECUTION_JOB)
    time_ms = rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)
    namespace = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).message.namespace
    owner, _, name = command.key.partition(SEPARATOR)
    return (name, execution_row) if (owner, command.namespace) == (f"{job}@{time_ms}", namespace) else None


def _lease_key(command: ClaimKey | CompleteKey) -> bytes:
    return families.key_of(families.BY_LEASE, command.token) + families.hashed(command.key.partition(SEPARATOR)[0])


def _index_by_lease(context: ApplyContext, run: Run, lease_key: bytes) -> None:
    writer, journal = context.writer, run.journal
    if journal.lease_key != lease_key:
        if journal.lease_key:
            writer.delete(context.tables.families, journal.lease_key)
        journal.lease_key = lease_key
        writer.put(context.tables.families, lease_key, keys.pack_id(journal.execution))
        journals.put(writer, journal)
