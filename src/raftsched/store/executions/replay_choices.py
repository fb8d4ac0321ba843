"""Finds what a flow's replay needs its operator to choose, and which signals it forgets.

It only reads, so the replay and its preview share it. state/rules/children/replaying.py applies the result.
"""

from collections.abc import Collection, Iterator
from shlex import quote

from raftsched.internal.v1.journal_pb2 import StoredJournal
from raftsched.model import limits
from raftsched.store import rows
from raftsched.store.environment import Reads
from raftsched.store.executions import families, journals, signal_rows
from raftsched.store.executions.replays import is_finished, keeps_payload
from raftsched.v1.child_pb2 import JOURNAL_OUTCOME_RESULT_LOST, JournalEntry

_START_OVER = "start over (--afresh, `afresh`), which repeats all steps"
OLD_SIGNAL = (
    "the payload has changed since the flow got a signal, such as an approval, for the old one; go back to that wait "
    f"or an earlier step (--from, `from_entry`), or {_START_OVER}"
)


def next_digest(reader: Reads, journal: StoredJournal, execution_row: bytes) -> bytes:
    """Returns the hash of the payload that a replay would get. A trigger's payload is kept."""
    if keeps_payload(reader, journal.execution, execution_row):
        return journal.payload_digest
    return signal_rows.job_digest(reader, rows.number_at(execution_row, rows.EXECUTION_JOB))


def has_new_payload(reader: Reads, journal: StoredJournal, execution_row: bytes) -> bool:
    """Whether the handler has done something, and did it for another payload than a replay would get."""
    has_begun = journal.length or journals.predates_journals(reader, journal.id)
    return bool(has_begun) and journal.payload_digest != next_digest(reader, journal, execution_row)


def refusal(
    reader: Reads, execution: int, execution_row: bytes, *, keep_journal: bool = False, afresh: bool = False
) -> str:
    """Says why the journal rules out this replay, and what to choose instead; empty if it does not."""
    if (journal := journals.of_execution(reader, execution)) is None or is_finished(execution_row):
        return ""
    if afresh:
        is_spent = len(journal.earlier) >= limits.STARTS_AFRESH_MAX
        return f"the flow has started over {limits.STARTS_AFRESH_MAX} times; trigger a new run" if is_spent else ""
    is_changed = has_new_payload(reader, journal, execution_row)
    if is_changed and received(reader, journal):
        return OLD_SIGNAL
    if lost := lost_result(reader, journal):
        return lost_problem(lost)
    if is_changed and not keep_journal:
        return (
            "the payload has changed since the flow began; continue after its finished steps (--continue, "
            f"`keep_journal`), go back to a step (--from, `from_entry`), or {_START_OVER}"
        )
    return ""


def lost_result(reader: Reads, journal: StoredJournal) -> JournalEntry | None:
    """Returns the first step whose result could not be stored."""
    failures = (stored.entry for stored in journals.unhandled(reader, journal.id))
    lost = (entry for entry in failures if entry.outcome == JOURNAL_OUTCOME_RESULT_LOST)
    return min(lost, key=lambda entry: entry.position, default=None)


def lost_problem(step: JournalEntry) -> str:
    start = "the step around it" if step.nested else quote(step.name)
    return (
        f'the step "{step.name}" has taken effect, but its result could not be stored, so the flow cannot go on; make '
        f"the result storable, and call the step again with --from {start} (`from_entry`)"
    )


def received(reader: Reads, journal: StoredJournal) -> set[bytes]:
    """Returns the hashed names of the signals that the journal's waits have returned."""
    return set(signal_rows.received(reader, families.of_execution(reader, journal.execution)))


def forgotten_signals(
    reader: Reads, journal: StoredJournal, execution_row: bytes, returned: Collection[bytes]
) -> dict[bytes, bytes]:
    """Returns the keys of the signals that a replay forgets, by their hashed names.

    These are the signals that its forgotten waits have `returned`, and those that were sent for another payload.
    """
    digest, is_changed = next_digest(reader, journal, execution_row), has_new_payload(reader, journal, execution_row)
    return {
        name: key
        for name, key, sent_for in signals_of(reader, journal.execution, execution_row)
        if name in returned or (is_changed and sent_for != digest)
    }


def outdated_early_signals(reader: Reads, execution: int, execution_row: bytes) -> list[bytes]:
    """Returns the keys of the signals for another payload, if the handler has failed before its first call.

    Such a replay needs no choice, but must forget these signals too.
    """
    if keeps_payload(reader, execution, execution_row):
        return []
    if not (signals := [*signals_of(reader, execution, execution_row)]):
        return []
    journal = journals.of_execution(reader, execution)
    if (journal and journal.length) or journals.predates_journals(reader, journal.id if journal else execution):
        return []
    digest = signal_rows.job_digest(reader, rows.number_at(execution_row, rows.EXECUTION_JOB))
    return [key for _, key, sent_for in signals if sent_for and sent_for != digest]


def signals_of(reader: Reads, execution: int, execution_row: bytes) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yields the hashed name, the key and the payload's hash, if known, of each signal that was sent to the run."""
    job = rows.number_at(execution_row, rows.EXECUTION_JOB)
    if next(iter(families.scan_keys(reader, families.key_of(families.SIGNAL, job))), None) is None:
        return
    family = families.of_execution(reader, execution)
    owners = [] if signal_rows.is_triggered(reader, execution) else [0]
    for owner in owners + ([family.id] if family else []):
        for name, key in signal_rows.keys_of(reader, job, owner).items():
            receiver = signal_rows.receiver_at(reader, key)
            is_copy = not owner and receiver and receiver.is_triggered
            if not is_copy:
                yield name, key, receiver.payload_digest if receiver else b""
