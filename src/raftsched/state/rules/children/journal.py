"""Keeps an execution's journal: its handler's steps, spawns, waits, cancels, patches and cleanups, in order.

Workers compare each run with the journal (docs/journal-protocol.md). The cluster decides which outcomes are final:

    PENDING --> DONE                                                      final
        '-----> FAILED, TIMED_OUT --the run begins another call--> handled: final
                   |
                   '--unhandled: a failed step runs again, and a failed wait is evaluated again. A timeout stays,
                      until a replay or a snooze by the handler reopens it.

Invariants:

* A failure is handled before the call after it can take effect. So if a fallback may have run, the step or the child
  that it replaces does not run again, unless the worker reopens the failure (AmendJournal), or a user replays the
  child of a parent that allows it (store/executions/trees.py).
* The failure of a step with its own key is handled at once, since only the worker can tell that its handler has ended
  with it. A run that is drained or killed after a step's last try therefore adds no try.
* Entries are only appended, and a DONE step never changes. Only a user's replay from an entry forgets any.
* Applying a command twice is like applying it once, also after later commands of its run.
* No patch is appended where an earlier run may have begun a step without a claim (steps.py).
* A replay takes the journal over together with the family, or else neither (replaying.py).

Earlier releases wrote executions without a journal, whose steps are dedup keys and whose timeouts are rows of their
family. Such an execution starts with an empty journal. As its next run repeats its calls, each is looked up in those
rows, and appended.
"""

from raftsched.internal.v1.journal_pb2 import StoredJournal, StoredJournalEntry
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import JournalAmended
from raftsched.state.rules.children import parents
from raftsched.state.rules.children.step_keys import RUN_KEY, StepKey
from raftsched.store import keys, rows
from raftsched.store.executions import journals
from raftsched.store.executions.families import Spawn
from raftsched.v1.child_pb2 import (
    JOURNAL_ENTRY_TYPE_PATCH,
    JOURNAL_ENTRY_TYPE_STEP,
    JOURNAL_ENTRY_TYPE_WAIT,
    JOURNAL_OUTCOME_DONE,
    JOURNAL_OUTCOME_FAILED,
    JOURNAL_OUTCOME_RESULT_LOST,
    AmendJournalRequest,
    JournalEntry,
)


class Run:
    """One command's access to a journal, on behalf of the run under the lease `token`.

    `journal` is stored with its first entry, so a refused command leaves none behind.
    """

    def __init__(self, context: ApplyContext, execution: int, token: int, execution_row: bytes) -> None:
        self._context = context
        self._writer = context.writer
        self.execution_row = execution_row
        self.token = token
        self.journal = journal_for(context, execution, execution_row)

    def find(self, identity: bytes) -> StoredJournalEntry | None:
        return journals.find(self._writer, self.journal.id, identity)

    @property
    def may_lack_step(self) -> bool:
        """Whether an earlier run may have begun a step after the last entry."""
        return self.journal.is_open_ended and self.journal.unclaimed_token != self.token

    def check_room(self) -> None:
        """Raises InvalidField if the journal is full."""
        if problem := self.why_full():
            advice = "begin an empty journal with continue_as_new, or move work into children"
            raise InvalidField(f"{problem[0]}; {advice}", field="execution_id", limit=str(problem[1]))

    def why_full(self) -> tuple[str, int] | None:
        """Returns the limit that the journal has reached, in words and as a number."""
        if self.journal.length >= (limit := limits.JOURNAL_MAX_ENTRIES):
            return f"an execution can make at most {limit:,} steps, spawns and waits", limit
        if self.journal.value_bytes >= (limit := limits.JOURNAL_MAX_BYTES):
            return f"a journal holds at most {limit:,} bytes of results, errors and signals", limit
        return None

    def append(self, identity: bytes, entry: JournalEntry, key: StepKey = RUN_KEY) -> StoredJournalEntry:
        entry.start_time.FromMilliseconds(self._context.now_ms)
        if entry.outcome == JOURNAL_OUTCOME_DONE:
            entry.end_time.CopyFrom(entry.start_time)
        stored = StoredJournalEntry(entry=entry, token=self.token, has_own_key=key.is_own, key_renewals=key.renewals)
        if self.journal.unclaimed_token != self.token or entry.type == JOURNAL_ENTRY_TYPE_WAIT:
            # An earlier run's step is too late now, and no step runs beside a wait.
            self.journal.unclaimed_token = self.journal.unclaimed_ms = 0
        self.journal.is_open_ended = False
        journals.append(self._writer, self.journal, identity, stored)
        return stored

    def count_value(self, entry: JournalEntry) -> bool:
        """Counts an entry's new value or error towards the limit. Returns whether the caller must store `journal`."""
        size_bytes = journals.value_bytes(entry) if self._context.level >= levels.ROUNDS else 0
        self.journal.value_bytes += size_bytes
        return size_bytes > 0

    def replace(self, stored: StoredJournalEntry) -> None:
        journals.replace(self._writer, self.journal.id, stored)

    def record(self, entry: JournalEntry) -> None:
        """Appends a call that is DONE at once, unless the journal has it."""
        if self.find(identity := journals.identity_of(entry.type, entry.name, entry.repeat)) is None:
            go_past_failures(self._context, self.journal, self.token)
            entry.outcome = JOURNAL_OUTCOME_DONE
            self.append(identity, entry)
            self.reset_attempts()

    def reset_attempts(self) -> None:
        """Gives the stage that begins all the attempts of the retry policy.

        A run that has left its journal gets none: with a random name for a step, it would be retried forever.
        """
        row = self.execution_row
        is_on_path = self.journal.warning_token != self.token
        if is_on_path and any(row[rows.EXECUTION_FAILURES]) and parents.is_leased(row, self.token):
            self.put_execution(rows.changed_execution(row, attempt=1, failures=0))

    def put_execution(self, execution_row: bytes) -> None:
        """Stores a change of the execution that keeps its state."""
        self.execution_row = execution_row
        self._context.executions.put(keys.pack_id(self.journal.execution), execution_row, same_state=True)


def journal_for(context: ApplyContext, execution: int, execution_row: bytes) -> StoredJournal:
    """Returns the execution's journal, or an empty one that is not stored yet."""
    if journal := journals.of_execution(context.writer, execution):
        return journal
    digest = journals.payload_digest(context.writer, execution, execution_row)
    return StoredJournal(id=execution, execution=execution, payload_digest=digest)


def record(context: ApplyContext, execution: int, token: int, execution_row: bytes, entry: JournalEntry) -> None:
    """Records a spawn or its cancel, if the lease has a journal. The limit on spawns bounds these entries."""
    if journals.covers(context.writer, token):
        Run(context, execution, token, execution_row).record(entry)


def warn(context: ApplyContext, journal: StoredJournal, text: str) -> None:
    """Stores a warning of the cluster's own, unless the journal has one. Unlike a worker's, it affects no attempts."""
    if not journal.warning:
        journal.warning = text
        journals.put(context.writer, journal)


def on_orderly_end(context: ApplyContext, journal: StoredJournal, token: int) -> None:
    """Call when the run under this lease has ended without being cut off. Each of its steps has an entry then."""
    if journal.is_open_ended and journal.unclaimed_token == token:
        journal.is_open_ended = False
        journals.put(context.writer, journal)


def go_past_failures(context: ApplyContext, journal: StoredJournal, token: int) -> None:
    """Flags as handled the failures that the run under this lease has got. Call when it goes on, or returns."""
    writer = context.writer
    for stored in journals.unhandled(writer, journal.id, token):
        entry = stored.entry
        # A worker that leaves `strict` unset cannot say that it has merely ignored a failed child.
        if entry.outcome == JOURNAL_OUTCOME_RESULT_LOST or (entry.failed_spawns and not journal.HasField("strict")):
            continue
        entry.handled = True
        journals.replace(writer, journal.id, stored)
        for number in entry.failed_spawns:
            spawn = parents.spawn_of(context, journal.execution, number, field="spawn")
            if spawned := journals.find_spawn(context.writer, journal.id, spawn.key):
                spawned.handled_showings, spawned.handled_failures = spawn.showings, spawn.shown
                journals.replace(writer, journal.id, spawned)


def unhandle_spawn(context: ApplyContext, journal: StoredJournal, spawn: Spawn) -> None:
    """Makes the spawn's failures unhandled, so that the waits which have seen them are evaluated again."""
    if (spawned := journals.find_spawn(context.writer, journal.id, spawn.key)) is None or not spawned.waits:
        return
    for position in spawned.waits:
        wait = journals.get(context.writer, journal.id, position)
        if wait.entry.outcome in (JOURNAL_OUTCOME_DONE, JOURNAL_OUTCOME_FAILED):
            wait.entry.outcome = JOURNAL_OUTCOME_FAILED
            _unhandle(context, journal, wait)
    journals.replace(context.writer, journal.id, StoredJournalEntry(entry=spawned.entry))


def _unhandle(context: ApplyContext, journal: StoredJournal, stored: StoredJournalEntry) -> None:
    # Without a token, only a run that gets the failure anew can go past it.
    stored.entry.handled, stored.token = False, 0
    journals.replace(context.writer, journal.id, stored)


def apply_amend_journal(context: ApplyContext, command: AmendJournalRequest) -> JournalAmended:
    """Raises LeaseOver or InvalidField."""
    writer, execution = context.writer, command.execution_id
    run = Run(context, execution, command.token, parents.leased_row(context, execution, command.token))
    check_amendment(command)
    if not journals.covers(writer, command.token):
        raise InvalidField("belongs to a lease without a journal", field="token")
    spawns = [parents.spawn_of(context, execution, one, field="unhandled_spawns") for one in command.unhandled_spawns]
    is_patched = bool(command.patch) and _patch(context, run, command)
    if command.warning:
        run.journal.warning = command.warning[: limits.JOURNAL_WARNING_MAX_LENGTH]
        run.journal.warning_token = command.token
        journals.put(writer, run.journal)
    for name in command.unhandled_steps:
        if (step := run.find(journals.identity_of(JOURNAL_ENTRY_TYPE_STEP, name))) and step.entry.handled:
            _unhandle(context, run.journal, step)
    for spawn in spawns:
        if not spawn.cancelled:
            unhandle_spawn(context, run.journal, spawn)
    return JournalAmended(is_patched)


def _patch(context: ApplyContext, run: Run, command: AmendJournalRequest) -> bool:
    """Appends the patch if it is new and applies. Returns whether it applies."""
    if run.find(identity := journals.identity_of(JOURNAL_ENTRY_TYPE_PATCH, command.patch)):
        return True
    # If the journal does not show how far the execution has come, it keeps to the old code.
    if run.may_lack_step or journals.predates_journals(context.writer, run.journal.id):
        return False
    run.check_room()
    patch = JournalEntry(type=JOURNAL_ENTRY_TYPE_PATCH, name=command.patch, concurrent=command.concurrent)
    patch.outcome = JOURNAL_OUTCOME_DONE
    run.append(identity, patch)
    return True


def check_amendment(command: AmendJournalRequest) -> None:
    """Raises InvalidField."""
    for field, limit, unit in (
        ("patch", limits.PATCH_NAME_MAX_LENGTH, "characters"),
        ("unhandled_steps", limits.UNHANDLED_AT_ONCE, "names"),
        ("unhandled_spawns", limits.UNHANDLED_AT_ONCE, "numbers"),
    ):
        if len(getattr(command, field)) > limit:
            raise InvalidField(f"may have at most {limit:,} {unit}", field=field, limit=str(limit))
