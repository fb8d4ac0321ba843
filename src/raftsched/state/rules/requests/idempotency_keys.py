"""Stores the idempotency keys of creates, so that a retried request returns the jobs that the first request created.

An idempotency key is here the `request_id` of a create, not the key of the same name that a handler gets.

Each key is stored with a fingerprint (a hash) of its request, which detects reuse of the key for a different request.
Other calls keep their keys in the same table through `put`, and retention expires them all by age.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from raftsched.state.context import ApplyContext
from raftsched.state.rules import timed_keys
from raftsched.store import keys, rows
from raftsched.store.environment import View

FINGERPRINT_BYTES = 16


@dataclass(frozen=True, slots=True)
class Known:
    """The fingerprint of the first request under a key, and the ids of the jobs that it created."""

    fingerprint: bytes
    job_ids: range


def find(context: ApplyContext, namespace: str, key: str) -> Known | None:
    """Returns the request that first used this key, or None."""
    value = context.writer.get(context.tables.idempotency, keys.idempotency(namespace, key))
    if value is None:
        return None
    fingerprint, first, count, _ = rows.IDEMPOTENCY.unpack(value)
    return Known(fingerprint, range(first, first + count))


def remember(context: ApplyContext, namespace: str, key: str, fingerprint: bytes, first: int, count: int) -> None:
    """Records that the `count` jobs from the id `first` on were created under this key."""
    value = rows.IDEMPOTENCY.pack(fingerprint, first, count, context.now_ms)
    put(context, keys.idempotency(namespace, key), value)


def find_each(context: ApplyContext, wanted: Sequence[bytes]) -> dict[bytes, Known]:
    """Looks up many keys, each encoded by `keys.idempotency`. Unused keys are absent from the result."""
    found = {}
    for key, value in context.writer.get_many(context.tables.idempotency, wanted):
        fingerprint, first, count, _ = rows.IDEMPOTENCY.unpack(value)
        found[key] = Known(fingerprint, range(first, first + count))
    return found


def remember_each(context: ApplyContext, own: Sequence[bytes], fingerprints: Sequence[bytes], first: int) -> None:
    """Records one created job for each key in `own`. The keys are encoded by `keys.idempotency`.

    The jobs have consecutive ids, starting at `first`.
    """
    now_ms = context.now_ms
    values = [rows.IDEMPOTENCY.pack(one, job, 1, now_ms) for job, one in enumerate(fingerprints, first)]
    context.writer.put_many(context.tables.idempotency, own, values)
    context.writer.put_same(context.tables.idempotency, [keys.idempotency_time(now_ms, key) for key in own], b"")


def first_used_ms(view: View, namespace: str, key: str) -> int | None:
    """Returns the replicated time at which jobs were created under this key, or None if the key is unused."""
    value = view.get(view.tables.idempotency, keys.idempotency(namespace, key))
    return rows.IDEMPOTENCY.unpack(value)[3] if value is not None else None


def put(context: ApplyContext, key: bytes, value: bytes) -> None:
    """Writes the row of an unused key, and indexes it by the current time for expiry."""
    context.writer.put(context.tables.idempotency, key, value)
    context.writer.put(context.tables.idempotency, keys.idempotency_time(context.now_ms, key), b"")


def forget_old(context: ApplyContext, before_ms: int, limit: int) -> int:
    """Deletes up to `limit` keys that were stored before `before_ms`, and returns their number."""
    end = keys.idempotency_time(max(before_ms, 0), b"")
    return timed_keys.remove_before(context, context.tables.idempotency, end, limit)


def oldest_ms(context: ApplyContext) -> int | None:
    """Returns the time at which the oldest key was stored, or None if there are no keys."""
    return timed_keys.oldest_ms(context, context.tables.idempotency)
