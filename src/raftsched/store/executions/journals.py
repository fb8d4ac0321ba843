"""The rows of journals in the table `families`. state/rules/children/journal.py has the rules.

    JOURNAL_OF, execution u64 -> StoredJournal
    JOURNAL, journal u64, ENTRY, position u32 -> StoredJournalEntry
    JOURNAL, journal u64, INDEX, identity -> the position u32 of the newest entry with that identity
    JOURNAL, journal u64, UNHANDLED, StoredJournalEntry.token u64, position u32 -> empty
    JOURNAL, journal u64, FORGOTTEN, identity -> what decides the key of a forgotten step, as a StoredJournalEntry
    BY_LEASE, token u64, hash of the idempotency key -> execution u64, for a step's end that names no execution
    TO_FORGET, journal u64 -> empty: these rows have yet to be deleted

Invariant: an entry has an UNHANDLED row exactly if `is_unhandled`.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftsched.internal.v1.journal_pb2 import JournalEntries, StoredJournal, StoredJournalEntry
from raftsched.model.errors import ImpossibleState
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import ids_with_rows
from raftsched.store.environment import Reads
from raftsched.store.executions.families import JOURNAL, JOURNAL_OF, key_of, scan, scan_keys
from raftsched.store.files import large_values
from raftsched.store.jobs import movable_payloads, payloads
from raftsched.store.writer import Writer
from raftsched.v1.child_pb2 import (
    JOURNAL_ENTRY_TYPE_CLEANUP,
    JOURNAL_ENTRY_TYPE_SPAWN,
    JOURNAL_OUTCOME_DONE,
    JOURNAL_OUTCOME_PENDING,
    JournalEntry,
)

ENTRY, FORGOTTEN, INDEX, UNHANDLED = b"e", b"f", b"i", b"u"
# A key in `meta`, for the fields of Start.
META_START = b"journals_start"
# The entries of a page that are up to this size are read together, before it is known which of them fit.
_SMALL_ENTRY_BYTES = 2_048


class Start(NamedTuple):
    """The moment at which the cluster began to keep journals."""

    # Only later leases use journals, so no journal begins in the middle of a run.
    token: int
    # Executions up to this id may have steps, spawns and waits that earlier releases wrote outside a journal.
    execution: int


def put_start(writer: Writer, start: Start) -> None:
    writer.put(writer.tables.meta, META_START, id_columns.pack_ids(start))
    writer.shared.pop(Start, None)


def start_of(reader: Reads) -> Start | None:
    if Start not in reader.shared:
        value = reader.get(reader.tables.meta, META_START)
        reader.shared[Start] = Start(*keys.unpack_pair(value)) if value else None
    found: Start | None = reader.shared[Start]
    return found


def covers(reader: Reads, token: int) -> bool:
    """Whether the calls under this lease are recorded in journals."""
    return (start := start_of(reader)) is not None and token > start.token


def predates_journals(reader: Reads, execution: int) -> bool:
    """Whether the cluster keeps journals, but did not when this execution fired."""
    return (start := start_of(reader)) is not None and execution <= start.execution


def of_execution(reader: Reads, execution: int) -> StoredJournal | None:
    value = reader.get(reader.tables.families, key_of(JOURNAL_OF, execution))
    return StoredJournal.FromString(value) if value else None


def among(reader: Reads, executions: Sequence[int]) -> list[StoredJournal]:
    """Returns the journals of those executions that have one."""
    found = ids_with_rows(reader.cursor(reader.tables.families), JOURNAL_OF, executions)
    return [journal for execution in found if (journal := of_execution(reader, execution))]


def put(writer: Writer, journal: StoredJournal) -> None:
    key = key_of(JOURNAL_OF, journal.execution)
    writer.put(writer.tables.families, key, journal.SerializeToString(deterministic=True))


def payload_digest(writer: Writer, execution: int, execution_row: bytes) -> bytes:
    """Returns the hash of the payload that a lease of the execution would carry."""
    if execution_row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD:
        table, key = writer.tables.execution_payloads, movable_payloads.key_of(writer, keys.pack_id(execution))
    else:
        table, key = writer.tables.payloads, execution_row[rows.EXECUTION_JOB]
    return payloads.stored_digest(writer, table, key) or keys.digest_key((payloads.read_counted(writer, table, key),))


def failures_of(reader: Reads, execution: int, row: rows.ExecutionRow) -> int:
    """Returns the execution's failed attempts, plus the failed tries of its failing step."""
    journal = of_execution(reader, execution) if row.flags & rows.FAILING_STEP else None
    return row.failures + (journal.failed_tries if journal else 0)


def is_unhandled(entry: JournalEntry) -> bool:
    """Whether the entry is a failure that the handler has not gone past."""
    return entry.outcome not in (JOURNAL_OUTCOME_PENDING, JOURNAL_OUTCOME_DONE) and not entry.handled


def identity_of(entry_type: int, name: str, repeat: int = 0) -> bytes:
    """Returns the identity of any entry but a wait, which has `Wait.identity`. The tries of a step share theirs."""
    identity = bytes((entry_type,)) + keys.digest_key((name.encode(),))
    return identity + keys.pack_small_id(repeat) if entry_type == JOURNAL_ENTRY_TYPE_CLEANUP else identity


def value_bytes(entry: JournalEntry) -> int:
    """Returns what the entry counts for in `StoredJournal.value_bytes`."""
    return len(entry.value) + (entry.error.ByteSize() if entry.HasField("error") else 0)


def has_forgotten(reader: Reads, journal: int) -> bool:
    return any(scan(reader, key_of(JOURNAL, journal) + FORGOTTEN))


def find(reader: Reads, journal: int, identity: bytes) -> StoredJournalEntry | None:
    value = reader.get(reader.tables.families, key_of(JOURNAL, journal) + INDEX + identity)
    return get(reader, journal, keys.unpack_small_id(value)) if value else None


def find_forgotten(reader: Reads, journal: int, identity: bytes) -> StoredJournalEntry | None:
    value = reader.get(reader.tables.families, key_of(JOURNAL, journal) + FORGOTTEN + identity)
    return StoredJournalEntry.FromString(value) if value else None


def put_forgotten(writer: Writer, journal: int, identity: bytes, stored: StoredJournalEntry) -> None:
    kept = StoredJournalEntry(has_own_key=stored.has_own_key, key_renewals=stored.key_renewals)
    kept.entry.outcome = stored.entry.outcome
    key = key_of(JOURNAL, journal) + FORGOTTEN + identity
    writer.put(writer.tables.families, key, kept.SerializeToString(deterministic=True))


def find_spawn(reader: Reads, journal: int, key: str) -> StoredJournalEntry | None:
    """The result is None only for a spawn that was stored outside a journal, and that no run has repeated."""
    return find(reader, journal, identity_of(JOURNAL_ENTRY_TYPE_SPAWN, key))


def get(reader: Reads, journal: int, position: int) -> StoredJournalEntry:
    if (value := reader.get(reader.tables.families, _entry_key(journal, position))) is None:
        raise ImpossibleState(f"entry {position} of journal {journal} is missing")
    return StoredJournalEntry.FromString(value)


def entries(reader: Reads, journal: int, start: int = 0) -> Iterator[StoredJournalEntry]:
    found = scan(reader, key_of(JOURNAL, journal) + ENTRY, _entry_key(journal, start))
    return (StoredJournalEntry.FromString(value) for _, value in found)


def page(reader: Reads, journal: int, positions: range, max_bytes: int) -> list[JournalEntry]:
    """Returns those of these entries that exist, until they have about `max_bytes`. It parses them in one call."""
    table, prefix = reader.tables.families, key_of(JOURNAL, journal) + ENTRY
    wanted = [prefix + one for one in map(keys.pack_small_id, positions)]
    found = large_values.of(reader.cursor(table)).get_small(wanted, _SMALL_ENTRY_BYTES)
    values, size_bytes = [], 0
    for key, small in found:
        values.append(value := small or reader.get(table, key) or b"")
        if (size_bytes := size_bytes + len(value)) >= max_bytes:
            break
    return JournalEntries.FromString(b"".join(values)).entries[:]


def unhandled(reader: Reads, journal: int, token: int | None = None) -> list[StoredJournalEntry]:
    """Returns the unhandled failures: those that the run under this lease has got, or all."""
    prefix = key_of(JOURNAL, journal) + UNHANDLED
    found = scan_keys(reader, prefix if token is None else key_of(prefix, token))
    return [get(reader, journal, keys.unpack_small_id(key[len(prefix) + keys.ID_BYTES :])) for key in found]


def append(writer: Writer, journal: StoredJournal, identity: bytes, stored: StoredJournalEntry) -> None:
    stored.entry.position = journal.length
    index(writer, journal.id, identity, journal.length)
    journal.length += 1
    put(writer, journal)
    _put_entry(writer, journal.id, stored)


def replace(writer: Writer, journal: int, stored: StoredJournalEntry) -> None:
    writer.delete(writer.tables.families, _unhandled_key(journal, get(writer, journal, stored.entry.position)))
    _put_entry(writer, journal, stored)


def remove(writer: Writer, journal: int, identity: bytes, stored: StoredJournalEntry) -> None:
    """Deletes an entry with its row in the index. The caller shortens the journal."""
    index_key = key_of(JOURNAL, journal) + INDEX + identity
    for key in (_entry_key(journal, stored.entry.position), _unhandled_key(journal, stored), index_key):
        writer.delete(writer.tables.families, key)


def index(writer: Writer, journal: int, identity: bytes, position: int) -> None:
    writer.put(writer.tables.families, key_of(JOURNAL, journal) + INDEX + identity, keys.pack_small_id(position))


def _put_entry(writer: Writer, journal: int, stored: StoredJournalEntry) -> None:
    table = writer.tables.families
    writer.put(table, _entry_key(journal, stored.entry.position), stored.SerializeToString(deterministic=True))
    if is_unhandled(stored.entry):
        writer.put(table, _unhandled_key(journal, stored), b"")


def _entry_key(journal: int, position: int) -> bytes:
    return key_of(JOURNAL, journal) + ENTRY + keys.pack_small_id(position)


def _unhandled_key(journal: int, stored: StoredJournalEntry) -> bytes:
    return key_of(key_of(JOURNAL, journal) + UNHANDLED, stored.token) + keys.pack_small_id(stored.entry.position)
