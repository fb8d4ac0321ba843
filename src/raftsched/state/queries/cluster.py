"""Reads cluster-wide facts for status and metrics: row counts, the earliest due time, queues and workers."""

from dataclasses import dataclass

from raftsched.state.queries.ejections import ejected_workers
from raftsched.store import keys, rows
from raftsched.store.cursors import first_keys, keys_with_prefix
from raftsched.store.due import reading
from raftsched.store.environment import View
from raftsched.store.executions import shared_attempts
from raftsched.store.executions.table import count_removed
from raftsched.store.jobs import job_table
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta import meta_keys
from raftsched.v1 import access_pb2, cluster_pb2


@dataclass(frozen=True, slots=True)
class Counts:
    """The current numbers of stored jobs, executions and unresolved dead letters."""

    jobs: int
    executions: int
    dead_letters: int


@dataclass(frozen=True, slots=True)
class Kept:
    """The current numbers of the other rows that are kept until their retention ends."""

    skipped_ranges: int
    attempts: int
    request_ids: int
    dedup_keys: int
    sessions: int


@dataclass(frozen=True, slots=True)
class WorkerRecord:
    """A worker's open session, with the number of executions that are leased to it."""

    session: int
    row: rows.SessionRow
    leased: int
    ejected_handlers: list[str]


def counts(view: View) -> Counts:
    executions = view.state().executions - count_removed(view)
    return Counts(job_table.count(view), executions, view.entries(view.tables.dead_letters))


def access_mode(view: View) -> int:
    return int.from_bytes(view.get(view.tables.meta, meta_keys.META_ACCESS_MODE) or b"") or access_pb2.ACCESS_MODE_OPEN


def backup_contents(view: View) -> cluster_pb2.BackupContents:
    stored = counts(view)
    return cluster_pb2.BackupContents(
        jobs=stored.jobs, executions=stored.executions, access_mode=access_pb2.AccessMode.Name(access_mode(view))
    )


def kept(view: View) -> Kept:
    tables = view.tables
    return Kept(
        skipped_ranges=view.entries(tables.skipped),
        attempts=view.entries(tables.attempts) + shared_attempts.count(view),
        # Each key has two rows: the key itself, and an entry in the expiry index.
        request_ids=view.entries(tables.idempotency) // 2,
        dedup_keys=view.entries(tables.dedup) // 2,
        sessions=view.entries(tables.sessions),
    )


def oldest_due_ms(view: View) -> int | None:
    """Returns the earliest due time of any job or retry, past or future; None if the due index is empty."""
    return reading.first_ms(view, range(keys.SHARDS))


def queue_names(view: View, limit: int) -> list[str]:
    """Returns the first `limit` queue names, in order, that any job, execution or limit refers to.

    A name that is no longer referred to is still returned until the sweep has removed it.
    """
    found = first_keys(view.cursor(view.tables.interned), bytes((keys.QUEUE,)), limit)
    return [key[keys.AFTER_KIND].decode() for key in found]


def list_workers(view: View) -> list[WorkerRecord]:
    """Returns the open sessions in order of id. They are found by their expiry rows, so closed ones are never read."""
    expiries = keys_with_prefix(view.cursor(view.tables.deadlines), bytes((keys.SESSION_EXPIRY,)))
    sessions = {keys.unpack_deadline(key)[2] for key in expiries}
    return [worker for session in sorted(sessions) if (worker := get_worker(view, session)) is not None]


def get_worker(view: View, session: int) -> WorkerRecord | None:
    """Returns the worker of a session; None if the session is unknown or closed."""
    value = view.get(view.tables.sessions, keys.pack_id(session))
    if value is None or not (row := rows.SessionRow.unpack(value)).open:
        return None
    ejected = [handler for worker in ejected_workers(view, session) for handler in worker.handlers]
    return WorkerRecord(session, row, _leased(view, session), ejected)


def _leased(view: View, session: int) -> int:
    leases = with_prefix(view, view.tables.leases, keys.pack_id(session))
    return sum(len(rows.LeaseRow.unpack(value).executions) // keys.ID_BYTES for _, value in leases)
