"""Stores a job's overlap queue: the FIFO of occurrences that wait for the job's unfinished executions.

A queued occurrence has no execution yet. overlap.py decides when occurrences enter and leave the queue.
"""

from dataclasses import dataclass
from itertools import islice

from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.state.context import ApplyContext
from raftsched.state.rules.jobs import completed_pause, operation_queue
from raftsched.store import keys, rows
from raftsched.store.cursors import heads_with_prefix, seek_before
from raftsched.store.files import large_values
from raftsched.store.jobs import movable_payloads
from raftsched.store.writer import has_at_least

Payload = bytes | movable_payloads.Reference


@dataclass(frozen=True, slots=True)
class QueuedOccurrence:
    """A queued occurrence.

    `place` is its sequence number in the queue. `profile` is the key of a profile that overrides the job's, or None.
    """

    place: int
    scheduled_for_ms: int
    cause: int
    profile: bytes | None
    # False if the occurrence uses the job's payload.
    has_payload: bool

    @classmethod
    def unpack(cls, key: bytes, value: bytes) -> "QueuedOccurrence":
        scheduled_for_ms, cause, profile = rows.WAITING.unpack_from(value)
        own = keys.pack_small_id(profile) if profile else None
        place = keys.unpack_id(key[-keys.ID_BYTES :])
        return cls(place, scheduled_for_ms, cause & ~rows.OWN_PAYLOAD, own, bool(cause & rows.OWN_PAYLOAD))


def of_job(context: ApplyContext, packed_job: bytes, limit: int | None = None) -> list[QueuedOccurrence]:
    """Returns up to `limit` of the job's queued occurrences, oldest first."""
    prefix = keys.extra(packed_job, keys.EXTRA_WAITING)
    found = heads_with_prefix(context.writer.cursor(context.tables.extras), prefix, rows.WAITING.size)
    return [QueuedOccurrence.unpack(key, head) for key, head in islice(found, limit)]


def take_payload(context: ApplyContext, packed_job: bytes, occurrence: QueuedOccurrence) -> Payload | None:
    """Returns the own payload of an occurrence that is still queued; None if it uses the job's payload.

    The caller must pass the payload on, to an execution or to another queue, and `remove` the occurrence.
    """
    if not occurrence.has_payload:
        return None
    if reference := movable_payloads.take(context.writer, movable_payloads.queue_owner(packed_job, occurrence.place)):
        return reference
    cursor = large_values.of(context.writer.cursor(context.tables.extras))
    value = cursor.get(keys.extra_waiting(packed_job, occurrence.place))
    assert value is not None
    context.writer.read_bytes += len(value)
    return value[rows.WAITING.size :]


def length_reaches(context: ApplyContext, packed_job: bytes, count: int) -> bool:
    """Whether at least `count` occurrences of the job are queued.

    Reads only keys, since values may contain payloads.
    """
    return has_at_least(context.writer, context.tables.extras, keys.extra(packed_job, keys.EXTRA_WAITING), count)


def find(context: ApplyContext, packed_job: bytes, place: int) -> QueuedOccurrence | None:
    key = keys.extra_waiting(packed_job, place)
    cursor = large_values.of(context.writer.cursor(context.tables.extras))
    return QueuedOccurrence.unpack(key, cursor.part(0, rows.WAITING.size)) if cursor.set_key(key) else None


def add(
    context: ApplyContext,
    packed_job: bytes,
    scheduled_for_ms: int,
    cause: int,
    profile: bytes | None,
    payload: Payload | None,
) -> int:
    """Appends an occurrence to the queue, and returns its sequence number."""
    end = keys.after_prefix(keys.extra(packed_job, keys.EXTRA_WAITING)) or b""
    cursor = context.writer.cursor(context.tables.extras)
    place = 1
    if seek_before(cursor, end) and cursor.key().startswith(keys.extra(packed_job, keys.EXTRA_WAITING)):
        place = keys.unpack_id(cursor.key()[-keys.ID_BYTES :]) + 1
    if payload is not None:
        cause |= rows.OWN_PAYLOAD
    value = rows.WAITING.pack(scheduled_for_ms, cause, keys.unpack_small_id(profile) if profile is not None else 0)
    if isinstance(payload, bytes) and len(payload) > SMALL_PAYLOAD_MAX_BYTES:
        payload = movable_payloads.store(context.writer, payload)
    if isinstance(payload, movable_payloads.Reference):
        movable_payloads.give(context.writer, movable_payloads.queue_owner(packed_job, place), payload)
    else:
        value += payload or b""
    context.writer.put(context.tables.extras, keys.extra_waiting(packed_job, place), value)
    return place


def remove(context: ApplyContext, packed_job: bytes, place: int) -> None:
    context.writer.delete(context.tables.extras, keys.extra_waiting(packed_job, place))
    movable_payloads.delete(context.writer, movable_payloads.queue_owner(packed_job, place))
    context.catalog.marks.note_reference_dropped()
    completed_pause.clear_if_idle(context, packed_job)
    operation_queue.wake_retirement(context, packed_job)
