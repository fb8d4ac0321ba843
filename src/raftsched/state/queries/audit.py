"""Reads the audit trail, newest first: the records of who changed what through the API.

Records are in two tables, in order of id: `audit_creates` for new one-off jobs and for the changes of named schedules,
and `audit` for all other changes. A row of the table `audit_links`, a *link*, indexes a record by job, by name or by
namespace. A record's row begins with a fixed-size *head*, which has the time and the newest job id after the change.
"""

import heapq
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain, groupby, islice, takewhile

from raftsched.state.queries.pages import PAGE_MAX_BYTES
from raftsched.store import keys
from raftsched.store.cursors import rows_beyond
from raftsched.store.environment import Table, View
from raftsched.store.records import audit_rows
from raftsched.store.records.audit_rows import Head
from raftsched.v1 import audit_pb2

# The budget for one page, a few milliseconds. Reading a row without decoding it costs 1.
MAX_COST = 3_000
_DECODING_COST = 3
# How many of a job's newest records `retirement` searches.
_RECENT_RECORDS = 100
_RETIRING = ("job.replace", "job.prune", "workflow.replace", "workflow.prune")
_CANCELLING = ("job.cancel", "workflow.cancel", "bulk.cancel_jobs")
_NAME_RECORDS = 50

_Rows = Iterator[tuple[bytes, bytes]]


@dataclass(frozen=True, slots=True)
class RecordFilter:
    """A filter for audit records; see raftsched.v1.AuditFilter. `name` is compared with the name stored in a record."""

    job: int = 0
    namespace: str = ""
    name: str = ""
    caller: str = ""
    # The actions that match; any when empty.
    actions: Collection[str] = ()
    start_ms: int = 0
    end_ms: int = keys.MAX_MS
    # Further jobs whose records match as if they were those of `job`.
    other_jobs: Collection[int] = ()
    exclude_creates: bool = False

    def matches(self, record: audit_pb2.AuditRecord) -> bool:
        """Checks the name, action and caller. `list_records` checks the job, the namespace and the time."""
        return (
            (not self.name or (self.name == record.name and record.job_count == 1))
            and (not self.actions or record.action in self.actions)
            and not (self.exclude_creates and record.action == "job.create")
            and (not self.caller or self._is_caller(record.caller.name) or self._is_caller(record.caller.stated_name))
        )

    def _is_caller(self, name: str) -> bool:
        return self.caller in (name, name.partition("@")[0]) or f"CN={self.caller}" in name.split(",")


@dataclass(frozen=True, slots=True)
class AuditPage:
    """A page of records. `last` is the last record scanned, whether or not it matched; None if no more follow."""

    records: list[audit_pb2.AuditRecord]
    last: audit_pb2.AuditRecord | None


def list_records(view: View, wanted: RecordFilter, *, below: int = keys.MAX_ID, limit: int) -> AuditPage:
    """Returns up to `limit` matching records with ids under `below`, or fewer if the page's budget is spent."""
    tables = [view.tables.audit] if wanted.exclude_creates else [view.tables.audit, view.tables.audit_creates]
    if wanted.job:
        jobs = {wanted.job, *wanted.other_jobs}
        scans = [_linked(view, audit_rows.job_subject(job), below, tables) for job in jobs]
        scans += [_creation(view, table, job, below) for job in jobs for table in tables]
    else:
        scans = [_in_time(view, table, wanted, below) for table in tables]
    # A row that does not contain these bytes cannot match, and need not be decoded.
    needle = (wanted.name or wanted.caller or _common_start(wanted.actions) or wanted.namespace).encode()
    records: list[audit_pb2.AuditRecord] = []
    cost = size_bytes = 0
    records_back = (item for item, _ in groupby(heapq.merge(*scans, reverse=True)))
    for key, row in records_back:
        cost += 1
        is_shared = bool(wanted.namespace) and is_shared_with(view, keys.unpack_id(key), wanted.namespace)
        if (is_shared or needle in row) and wanted.start_ms <= audit_rows.head_of(row).time_ms < wanted.end_ms:
            cost += _DECODING_COST
            record = audit_rows.unpack(key, row)
            if (is_shared or wanted.namespace in ("", record.namespace)) and wanted.matches(record):
                records.append(record)
                size_bytes += len(row)
        if len(records) == limit or cost >= MAX_COST or size_bytes >= PAGE_MAX_BYTES:
            return AuditPage(records, audit_rows.unpack(key, row) if next(records_back, None) else None)
    return AuditPage(records, None)


def _common_start(actions: Collection[str]) -> str:
    """Returns the only action, or else the only kind of the actions, or else ""."""
    starts = actions if len(actions) == 1 else {action.partition(".")[0] for action in actions}
    return min(starts) if len(starts) == 1 else ""


def is_shared_with(view: View, record: int, namespace: str) -> bool:
    """Whether a link leads from this namespace to the record, although the record's `namespace` is empty or different.

    For example, a bulk action is linked to the namespace of each job that it changes.
    """
    return view.get(view.tables.audit_links, audit_rows.namespace_subject(namespace) + keys.pack_id(record)) is not None


def last_pause(view: View, job: int, paused_ms: int) -> audit_pb2.AuditRecord | None:
    """Returns the record of the call that paused a job at `paused_ms`.

    Returns None if the job was paused automatically, or if the record has expired.
    """
    return _pause_in(list_records(view, RecordFilter(job=job, end_ms=paused_ms + 1), limit=100).records)


def unresumed_pause(view: View, job: int) -> audit_pb2.AuditRecord | None:
    """Returns the record of the job's last pause, unless it was resumed. May read all of the job's records."""
    changes = _linked(view, audit_rows.job_subject(job), keys.MAX_ID)
    creation = _creation(view, view.tables.audit, job, keys.MAX_ID)
    return _pause_in(audit_rows.unpack(*item) for item in chain(changes, creation))


def _pause_in(newest_first: Iterable[audit_pb2.AuditRecord]) -> audit_pb2.AuditRecord | None:
    for record in newest_first:
        verb = record.action.partition(".")[2]
        if verb.startswith(("pause", "resume")):
            return record if verb.startswith("pause") else None
        if verb in ("create", "replace") and any(one.field == "note" for one in record.changes):
            # A task's schedule has inherited the pause of its previous job.
            return record
    return None


def retirement(view: View, job: int) -> audit_pb2.AuditRecord | None:
    """Returns the record of the apply that replaced or pruned a job; None if there is none, or a cancel came first."""
    records = (
        audit_rows.unpack(*item)
        for item in islice(_linked(view, audit_rows.job_subject(job), keys.MAX_ID), _RECENT_RECORDS)
    )
    ends = [record for record in records if record.action in _RETIRING or record.action in _CANCELLING]
    return ends[-1] if ends and ends[-1].action in _RETIRING else None


def jobs_with_name(view: View, namespace: str, name: str) -> set[int]:
    """Returns the ids of the jobs that have had this name, according to its newest records."""
    found = islice(_linked(view, audit_rows.name_subject(namespace, name), keys.MAX_ID), _NAME_RECORDS)
    job_ids = set()
    for key, row in found:
        record, head = audit_rows.unpack(key, row), audit_rows.head_of(row)
        if (record.namespace, record.name) == (namespace, name):
            # If a job was replaced or re-created, the record's `job_id` is the old job. The new job is the newest one
            # after the change, whose id is in the record's head.
            job_ids |= {record.job_id, head.jobs} if head.created == 1 else {record.job_id}
    return job_ids


def _linked(view: View, subject: bytes, below: int, tables: Collection[Table] = ()) -> _Rows:
    """Yields the records with ids under `below` that are linked to a job or a name, newest first.

    They come from `tables`, or else from both tables.
    """
    links = _backwards(view, view.tables.audit_links, subject + keys.pack_id(below))
    for link, _ in takewhile(lambda item: item[0].startswith(subject), links):
        for table in tables or (view.tables.audit, view.tables.audit_creates):
            yield from view.get_many(table, [link.removeprefix(subject)])


def _creation(view: View, table: Table, job: int, below: int) -> _Rows:
    """Yields the record that created the job, if the table has it.

    No link leads to it. The job ids in the records' heads ascend, so a binary search finds it.
    """
    cursor = view.cursor(table)
    if cursor.set_range(_boundary(view, table, lambda head: head.jobs >= job)):
        head = audit_rows.head_of(cursor.value())
        if head.jobs - head.created < job and keys.unpack_id(cursor.key()) < below:
            yield cursor.item()


def _in_time(view: View, table: Table, wanted: RecordFilter, below: int) -> _Rows:
    """Yields the records in the filter's time range, newest first, and seeks past the others.

    If the clock was set back, the range may occur more than once in the table.
    """
    records_back = _backwards(view, table, keys.pack_id(below))
    while item := next(records_back, None):
        head = audit_rows.head_of(item[1])
        if wanted.start_ms <= head.time_ms < wanted.end_ms:
            yield item
        else:
            records_back = _before(view, table, head.epoch, wanted.end_ms if head.time_ms >= wanted.end_ms else 0)


def _before(view: View, table: Table, epoch: int, time_ms: int) -> _Rows:
    return _backwards(view, table, _boundary(view, table, lambda head: (head.epoch, head.time_ms) >= (epoch, time_ms)))


def _boundary(view: View, table: Table, is_beyond: Callable[[Head], bool]) -> bytes:
    """Finds by binary search the smallest key from which on `is_beyond` is true for all records."""
    cursor = view.cursor(table)
    end = keys.unpack_id(cursor.key()) + 1 if cursor.last() else 0

    def holds_from(record_id: int) -> bool:
        cursor.set_range(keys.pack_id(record_id))
        return is_beyond(audit_rows.head_of(cursor.value()))

    return keys.pack_id(bisect_left(range(end), True, key=holds_from))


def _backwards(view: View, table: Table, below: bytes) -> _Rows:
    return rows_beyond(view.cursor(table), below, backwards=True)
