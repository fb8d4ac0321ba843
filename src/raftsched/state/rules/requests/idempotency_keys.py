"""Stores the idempotency keys of creates, so that a retried request returns the jobs that the first request created.

An idempotency key is here the `request_id` of a create, not the key of the same name that a handler gets.

Each key is stored with a fingerprint (a hash) of its request, which detects reuse of the key for a different request.
Other calls keep their keys in the same table through `put`, and retention expires them all by age. Most keys that
an SDK has generated leave much earlier; see generated_ids.py.

The age of a create's key that its caller has chosen counts from the latest due time of its one-offs, if that is still
to come. Otherwise a repeat could create a second job while the first one waits. Such a job may be rescheduled or paused
meanwhile, so its key's index row has the value _OF_LATER_JOBS, and the jobs are read again before the key expires.
"""

import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.results import JobsCreated, KeyConflict
from raftsched.state.rules import timed_keys
from raftsched.state.rules.creation.columns import JobColumns
from raftsched.state.rules.requests import generated_ids
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table

FINGERPRINT_BYTES = 16
_CHECKSUM_BYTES = 4
_OF_LATER_JOBS = b"j"


@dataclass(slots=True)
class Known:
    """The fingerprint of the first request under a key, and the ids of the jobs that it created."""

    fingerprint: bytes
    job_ids: Sequence[int]
    # See JobsCreated.merged. If it is empty, the ids are consecutive.
    merged: Sequence[bool] = ()
    # From `checksum_of`, so that a repeat can be compared with removed jobs. It is not stored beside `merged`.
    checksum: bytes = b""

    def result_for(
        self, fingerprint: bytes, checksum: bytes = b"", *, existed: bool = True
    ) -> JobsCreated | KeyConflict:
        if fingerprint != self.fingerprint:
            return KeyConflict(self.job_ids, has_same_payloads=b"" != checksum == self.checksum)
        return JobsCreated(self.job_ids, existed, self.merged)

    def pack(self, now_ms: int) -> bytes:
        head = rows.IDEMPOTENCY.pack(self.fingerprint, self.job_ids[0], len(self.job_ids), now_ms)
        return head + (id_columns.pack_ids(self.job_ids) + bytes(self.merged) if self.merged else self.checksum)

    @classmethod
    def unpack(cls, value: bytes) -> "Known":
        fingerprint, first, count, _ = rows.IDEMPOTENCY.unpack_from(value)
        if len(tail := value[rows.IDEMPOTENCY.size :]) > _CHECKSUM_BYTES:
            return cls(fingerprint, [*id_columns.unpack_ids(tail[:-count])], [*map(bool, tail[-count:])])
        return cls(fingerprint, range(first, first + count), checksum=tail)


def checksum_of(payloads: Iterable[bytes]) -> bytes:
    """Returns a checksum of a request's payloads."""
    checksum = 0
    for payload in payloads:
        checksum = zlib.crc32(payload, checksum + len(payload) + 1)
    return checksum.to_bytes(_CHECKSUM_BYTES)


def find(context: ApplyContext, namespace: str, key: str) -> Known | None:
    """Returns the request that first used this key, or None."""
    value = context.writer.get(context.tables.idempotency, keys.idempotency(namespace, key))
    return Known.unpack(value) if value is not None else None


def remember(context: ApplyContext, namespace: str, key: str, known: Known, jobs: JobColumns) -> None:
    """Records the request that has created these jobs."""
    due_ms = max(jobs.one_off_due_ms()) if _has_later_jobs(context, jobs) else 0
    put(context, keys.idempotency(namespace, key), known.pack(context.now_ms), key, due_ms)


def _has_later_jobs(context: ApplyContext, jobs: JobColumns) -> bool:
    return max(jobs.due_ms) > context.now_ms and context.level >= levels.REQUEST_IDS_FROM_DUE_TIME


def find_each(context: ApplyContext, wanted: Sequence[bytes]) -> dict[bytes, Known]:
    """Looks up many keys, each encoded by `keys.idempotency`. Unused keys are absent from the result."""
    return {key: Known.unpack(value) for key, value in context.writer.get_many(context.tables.idempotency, wanted)}


def remember_each(
    context: ApplyContext, own: Sequence[bytes], requests: Sequence[Known], jobs: JobColumns, tags: Sequence[bytes] = ()
) -> None:
    """Records one request for each of the jobs. `own` comes from `keys.idempotency`, and `tags` from `tags_of`."""
    due_ms = jobs.one_off_due_ms() if not (tags and all(tags)) and _has_later_jobs(context, jobs) else ()
    put_each(context, own, [one.pack(context.now_ms) for one in requests], tags, due_ms)


def put_each(
    context: ApplyContext,
    own: Sequence[bytes],
    values: Sequence[bytes],
    tags: Sequence[bytes],
    due_ms: Sequence[int] = (),
) -> None:
    """Like `put`, for many unused keys, with the tags of their request ids."""
    context.writer.put_many(context.tables.idempotency, own, values)
    prefix = keys.idempotency_time(context.now_ms, b"")
    index_keys = [prefix + key for key in own]
    if due_ms or any(tags):
        index_values = generated_ids.note(context, own, tags) if any(tags) else [b""] * len(own)
        for at, one_ms in enumerate(due_ms):
            if one_ms > context.now_ms and not (tags and tags[at]):
                index_keys[at], index_values[at] = keys.idempotency_time(one_ms, own[at]), _OF_LATER_JOBS
        context.writer.put_many(context.tables.idempotency, index_keys, index_values)
    else:
        context.writer.put_same(context.tables.idempotency, index_keys, b"")


def first_used_ms(view: View, namespace: str, key: str) -> int | None:
    """Returns the replicated time at which jobs were created under this key, or None if the key is unused."""
    value = view.get(view.tables.idempotency, keys.idempotency(namespace, key))
    return rows.IDEMPOTENCY.unpack_from(value)[3] if value is not None else None


def first_job(view: View, namespace: str, key: str) -> int | None:
    """Returns the id of the first job that was created under this key, or None if the key is unused."""
    value = view.get(view.tables.idempotency, keys.idempotency(namespace, key))
    return Known.unpack(value).job_ids[0] if value is not None else None


def put(context: ApplyContext, key: bytes, value: bytes, request_id: str, due_ms: int = 0) -> None:
    """Writes the row of an unused key, and indexes it for expiry: by now, or for a chosen id by a later `due_ms`."""
    context.writer.put(context.tables.idempotency, key, value)
    tags = generated_ids.tags_of(request_id)
    (tag,) = generated_ids.note(context, [key], [tags]) if tags else (b"",)
    since_ms, tag = (due_ms, _OF_LATER_JOBS) if due_ms > context.now_ms and not tags else (context.now_ms, tag)
    context.writer.put(context.tables.idempotency, keys.idempotency_time(since_ms, key), tag)


def forget_old(context: ApplyContext, before_ms: int, limit: int) -> int:
    """Deletes the keys whose age counts from before `before_ms`, or indexes them anew if their jobs were postponed.

    Returns the work, which is at most `limit`. A key counts as one, or as the number of jobs that were read for it.
    """
    end = keys.idempotency_time(max(before_ms, 0), b"")
    writer, table = context.writer, context.tables.idempotency
    expired: dict[bytes, bytes] = {}
    work = 0
    for index_key, tag in writer.get_many(table, timed_keys.find_before(context, table, end, limit)):
        if work >= limit:
            break
        if tag != _OF_LATER_JOBS:
            expired[index_key] = tag
            work += 1
            continue
        key = index_key[keys.ID_BYTES :]
        (known,) = find_each(context, [key]).values()
        work += len(known.job_ids)
        if (due_ms := _latest_due_ms(context, known.job_ids)) < before_ms:
            expired[index_key] = b""
        else:
            writer.delete(table, index_key)
            writer.put(table, keys.idempotency_time(due_ms, key), _OF_LATER_JOBS)
    generated_ids.forget(context, expired)
    timed_keys.remove(context, table, expired)
    return min(work, limit)


def _latest_due_ms(context: ApplyContext, jobs: Sequence[int]) -> int:
    """Returns the latest due time of those that are uncancelled one-offs, or 0. A paused one is not due before now."""
    latest_ms = 0
    for _, job_row in job_table.get_many(context.writer, map(keys.pack_id, jobs)):
        if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE and (state := job_row[rows.JOB_STATE]) != rows.JOB_CANCELLED:
            earliest_ms = context.now_ms if state == rows.JOB_PAUSED else 0
            latest_ms = max(latest_ms, earliest_ms, rows.number_at(job_row, rows.JOB_SCHEDULED_FOR))
    return latest_ms


def oldest_ms(context: ApplyContext) -> int | None:
    """Returns the time from which the oldest key's age counts, or None if there are no keys."""
    return timed_keys.oldest_ms(context, context.tables.idempotency)
