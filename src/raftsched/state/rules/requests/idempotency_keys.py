"""Idempotency keys of creates: a repeated request gets the jobs that the first one created."""

from collections.abc import Sequence
from dataclasses import dataclass

from raftsched.state.context import ApplyContext
from raftsched.state.rules import timed_keys
from raftsched.store import keys, rows
from raftsched.store.environment import View

FINGERPRINT_BYTES = 16


@dataclass(frozen=True, slots=True)
class Known:
    """An earlier request's fingerprint and its jobs."""

    fingerprint: bytes
    job_ids: range


def find(context: ApplyContext, namespace: str, key: str) -> Known | None:
    """The request that used this key first."""
    value = context.writer.get(context.tables.idempotency, keys.idempotency(namespace, key))
    if value is None:
        return None
    fingerprint, first, count, _ = rows.IDEMPOTENCY.unpack(value)
    return Known(fingerprint, range(first, first + count))


def remember(context: ApplyContext, namespace: str, key: str, fingerprint: bytes, first: int, count: int) -> None:
    """The jobs from `first` on were created under this key."""
    value = rows.IDEMPOTENCY.pack(fingerprint, first, count, context.now_ms)
    put(context, keys.idempotency(namespace, key), value)


def find_each(context: ApplyContext, wanted: Sequence[bytes]) -> dict[bytes, Known]:
    """Like `find`, for many keys in their stored form; unused keys are left out."""
    found = {}
    for key, value in context.writer.get_many(context.tables.idempotency, wanted):
        fingerprint, first, count, _ = rows.IDEMPOTENCY.unpack(value)
        found[key] = Known(fingerprint, range(first, first + count))
    return found


def remember_each(context: ApplyContext, own: Sequence[bytes], fingerprints: Sequence[bytes], first: int) -> None:
    """Like `remember`, with one job for each stored key; `first` is the first job's id."""
    now_ms = context.now_ms
    values = [rows.IDEMPOTENCY.pack(one, job, 1, now_ms) for job, one in enumerate(fingerprints, first)]
    context.writer.put_many(context.tables.idempotency, own, values)
    context.writer.put_same(context.tables.idempotency, [keys.idempotency_time(now_ms, key) for key in own], b"")


def first_used_ms(view: View, namespace: str, key: str) -> int | None:
    """When jobs were created under this key, by the replicated clock."""
    value = view.get(view.tables.idempotency, keys.idempotency(namespace, key))
    return rows.IDEMPOTENCY.unpack(value)[3] if value is not None else None


def put(context: ApplyContext, key: bytes, value: bytes) -> None:
    """A row for a key that has none, with the time it came, by which it is removed one day."""
    context.writer.put(context.tables.idempotency, key, value)
    context.writer.put(context.tables.idempotency, keys.idempotency_time(context.now_ms, key), b"")


def forget_old(context: ApplyContext, before_ms: int, limit: int) -> int:
    """Removes at most `limit` keys that came before then; how many."""
    end = keys.idempotency_time(max(before_ms, 0), b"")
    return timed_keys.remove_before(context, context.tables.idempotency, end, limit)


def oldest_ms(context: ApplyContext) -> int | None:
    """When the oldest key that is kept came; None when there is none."""
    return timed_keys.oldest_ms(context, context.tables.idempotency)
