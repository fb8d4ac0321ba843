"""The entries of an execution's journal, as `Client.journal` lists them; see docs/children.md."""

from datetime import datetime
from typing import Any

from raftsched.client.enums.journals import JournalEntryType as JournalEntryType
from raftsched.client.enums.journals import JournalOutcome as JournalOutcome
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.frozen import frozen
from raftsched.client.messages.results import value_or_bytes
from raftsched.client.types.values import ChildCounts
from raftsched.v1 import child_pb2


@frozen(kw_only=True)
class JournalEntry:
    """One call of a handler, such as a step, a spawn or a wait, with its outcome."""

    # From 0, in the order in which the calls first reached the cluster.
    position: int
    type: JournalEntryType
    # The name of a step, a sleep, a patch or a cleanup, or the key of the spawn that was made or cancelled.
    name: str
    # The number of earlier entries for the same step, or for the same wait.
    repeat: int
    outcome: JournalOutcome
    # With FAILED and TIMED_OUT: the handler has gone past the failure, so neither a retry nor a replay reopens it.
    handled: bool
    # Another step or spawn was in progress during this one.
    concurrent: bool
    start_time: datetime | None
    end_time: datetime | None
    # A step's result or a signal's value, decoded as by `Client.get_value`. It is bytes if it cannot be decoded.
    value: Any
    # Why a step is FAILED or RESULT_LOST.
    error: str
    error_class: str
    # The number of the spawn that was made or cancelled, from 1. `Client.children` takes it.
    spawn: int | None
    # For a spawn or a PENDING wait, the current counts. For another wait, the counts at its end.
    children: ChildCounts | None
    # A wait for children covers the spawns with after_spawn < number <= through_spawn.
    after_spawn: int
    through_spawn: int
    fail_fast: bool
    # The signals that a wait is for, and the one that has ended it.
    signals: tuple[str, ...]
    signal: str
    # When the wait times out.
    deadline: datetime | None
    # For a FAILED wait, the spawns with failed children that no earlier wait has reported.
    failed_spawns: tuple[int, ...]
    # The handler of the cleanup that was named; empty if it was withdrawn.
    handler: str = ""


@frozen(kw_only=True)
class ReplayPreview:
    """What the replay of a dead letter would do with its journal; see `Client.preview_replay`."""

    # The names of the forgotten steps that have taken effect, in order. They can run again.
    finished_steps: tuple[str, ...]
    forgotten_entries: int
    # The first of `forgotten_signals`, or "".
    forgotten_signal: str
    # Why this replay may not help, for example because it would only repeat a stored error; or "".
    warning: str
    # With the warning of a plain replay: a `from_entry` that avoids the problem, or "".
    suggested_entry: str
    # The signals that forgotten waits have returned. They must be sent again after the replay.
    forgotten_signals: tuple[str, ...] = ()
    # The number of further signals that are forgotten, because they were sent for the old payload.
    outdated_signals: int = 0
    # Whether this replay would be refused, for the reason in `warning`, and whether `keep_journal` would help.
    is_refused: bool = False
    can_keep_journal: bool = False


def journal_entry_value(entry: child_pb2.JournalEntry) -> JournalEntry:
    value = value_or_bytes(entry.value, entry.encoding)
    return from_message(
        JournalEntry,
        entry,
        name=entry.name or entry.sleep.name,
        value=value,
        error=entry.error.message,
        error_class=entry.error.error_class,
    )
