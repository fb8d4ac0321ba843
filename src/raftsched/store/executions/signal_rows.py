"""The rows of signals in the table `families`, and which of them a run sees; see state/rules/children/signals.py.

SIGNAL, job u64, family u64 (0: a one-off job's), hash of the name -> encoding u8, value
the key of a signal, ARRIVAL -> a number u64 that grows with each signal
the key of a signal, RECEIVER -> Receiver
the key of a signal, QUEUE, Queue.id u64 -> Queue
PAGE, Queue.id u64, the value's ARRIVAL u64 -> encoding u8, value: these are discarded like the pages of an upload
TRIGGERED, execution u64 -> empty: a triggered run of a one-off, or its replay
OWN, family u64, RECEIVED, hash of the name -> a wait has returned this signal; empty, or the ARRIVAL of a later repeat

Signals that earlier releases wrote may lack the rows ARRIVAL and RECEIVER.
"""

import struct
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from raftsched.model.limits import SIGNALS_MAX
from raftsched.store import keys
from raftsched.store.environment import Reads
from raftsched.store.executions import families, journals
from raftsched.store.executions.families import PAGE, SIGNAL, TRIGGERED, Family, hashed, key_of
from raftsched.store.jobs import payloads
from raftsched.store.writer import Writer

ARRIVAL, RECEIVER, QUEUE = b"a", b"r", b"q"
_KEY_BYTES = len(key_of(SIGNAL, 0, 0) + hashed(""))
_QUEUE = struct.Struct(f">IQQ{len(hashed(''))}s")


class Receiver(NamedTuple):
    """The run to which a signal was sent."""

    is_triggered: bool
    payload_digest: bytes

    def pack(self) -> bytes:
        return bytes((self.is_triggered,)) + self.payload_digest


class Queue(NamedTuple):
    """The values that wait for a signal's name. It is never empty, and has the same Receiver as its signal."""

    id: int
    name: str
    length: int = 0
    size_bytes: int = 0
    # The ARRIVAL of the newest value that differs from the one before it, or 0; and the hash of the newest value.
    last_change: int = 0
    last_digest: bytes = b""


class Seen(NamedTuple):
    """A signal that a run sees. It is *shared* if it was sent to another run of the job."""

    name: str
    key: bytes
    is_shared: bool = False


def signal_key(job: int, family: int, name: str) -> bytes:
    return key_of(SIGNAL, job, family) + hashed(name)


def key_of_copy(key: bytes) -> bytes:
    """Returns the key that a family's signal would have as a signal of its job."""
    return key[: len(key_of(SIGNAL, 0))] + keys.pack_id(0) + key[len(key_of(SIGNAL, 0, 0)) :]


def keys_of(reader: Reads, job: int, family: int) -> dict[bytes, bytes]:
    """Returns the keys of the job's or the family's signals, by their hashed names."""
    prefix = key_of(SIGNAL, job, family)
    return {key.removeprefix(prefix): key for key in families.scan_keys(reader, prefix) if len(key) == _KEY_BYTES}


def received_key(family: Family, name: str) -> bytes:
    return families.own_key(family.id, families.RECEIVED) + hashed(name)


def received(reader: Reads, family: Family | None) -> dict[bytes, bytes]:
    """Returns the hashed names of the signals that a wait has returned, each with the ARRIVAL of a repeat, if any."""
    if family is None:
        return {}
    prefix = families.own_key(family.id, families.RECEIVED)
    return {key.removeprefix(prefix): value for key, value in families.scan(reader, prefix)}


def exists(reader: Reads, key: bytes) -> bool:
    return reader.cursor(reader.tables.families).set_key(key)


def is_full(reader: Reads, key: bytes) -> bool:
    """Whether the job or the family has no room for a signal with this key."""
    others = families.scan_keys(reader, key[: len(key_of(SIGNAL, 0, 0))])
    return sum(len(other) == len(key) and other != key for other in others) >= SIGNALS_MAX


def value_at(reader: Reads, key: bytes) -> bytes:
    """Returns a signal's encoding and value; empty if there is no such signal."""
    return reader.get(reader.tables.families, key) or b""


def receiver_at(reader: Reads, key: bytes) -> Receiver | None:
    value = reader.get(reader.tables.families, key + RECEIVER)
    return Receiver(bool(value[0]), value[1:]) if value else None


def queue_at(reader: Reads, key: bytes) -> Queue | None:
    for found, value in families.scan(reader, key + QUEUE):
        return Queue(keys.unpack_id(found[-keys.ID_BYTES :]), value[_QUEUE.size :].decode(), *_QUEUE.unpack_from(value))
    return None


def _put_queue(writer: Writer, key: bytes, queue: Queue) -> None:
    row = _QUEUE.pack(*queue[2:]) + queue.name.encode()
    writer.put(writer.tables.families, key + QUEUE + keys.pack_id(queue.id), row)


def enqueue(writer: Writer, key: bytes, queue: Queue, value: bytes, arrival: int) -> None:
    digest, before = keys.digest_key((value,)), queue.last_digest or keys.digest_key((value_at(writer, key),))
    length, size_bytes = queue.length + 1, queue.size_bytes + len(value)
    change = queue.last_change if digest == before else arrival
    _put_queue(writer, key, Queue(queue.id, queue.name, length, size_bytes, change, digest))
    writer.put(writer.tables.families, key_of(PAGE, queue.id, arrival), value)


def has_only_duplicates(reader: Reads, key: bytes, queue: Queue, round_number: int) -> bool:
    """Whether the queue merely repeats the signal's value. For a flow that loops, each repeat is an event."""
    return not round_number and keys.pack_id(queue.last_change) <= _arrival_at(reader, key)


def _arrival_at(reader: Reads, key: bytes) -> bytes:
    return reader.get(reader.tables.families, key + ARRIVAL) or b""


def advance(writer: Writer, key: bytes) -> None:
    """Forgets a signal's value. The oldest queued value takes its place, and keeps its own ARRIVAL."""
    if (queue := queue_at(writer, key)) is None:
        forget(writer, [key])
        return
    table, receiver = writer.tables.families, receiver_at(writer, key)
    assert receiver is not None, "only a signal with a receiver gets a queue"
    page, value = next(families.scan(writer, key_of(PAGE, queue.id)))
    writer.read_bytes += len(value)
    writer.delete_many(table, [page, key + QUEUE + keys.pack_id(queue.id)])
    forget(writer, [key])
    put(writer, key, value, keys.unpack_id(page[-keys.ID_BYTES :]), receiver)
    if queue.length > 1:
        _put_queue(writer, key, queue._replace(length=queue.length - 1, size_bytes=queue.size_bytes - len(value)))


def put(writer: Writer, key: bytes, value: bytes, arrival: int, receiver: Receiver) -> None:
    table = writer.tables.families
    writer.put(table, key, value)
    writer.put(table, key + ARRIVAL, keys.pack_id(arrival))
    writer.put(table, key + RECEIVER, receiver.pack())


def forget(writer: Writer, signal_keys: Iterable[bytes]) -> None:
    """Forgets the signals with their queues."""
    for own in signal_keys:
        for key in _with_copy(writer, own):
            for suffix in (b"", ARRIVAL, RECEIVER):
                writer.delete(writer.tables.families, key + suffix)
        discard_queues(writer, detach_queues(writer, own))


def detach_queues(writer: Writer, prefix: bytes) -> list[bytes]:
    """Deletes the QUEUE rows with this prefix, but not their values, and returns their keys."""
    found = [*filter(_is_queue, families.scan_keys(writer, prefix))]
    for key in found:
        writer.delete(writer.tables.families, key)
    return found


def discard_queues(writer: Writer, deleted: Iterable[bytes]) -> None:
    """Call with the keys of the SIGNAL rows that were deleted. Later commands delete the values of their queues."""
    for key in filter(_is_queue, deleted):
        writer.put(writer.tables.families, families.TO_DISCARD + key[-keys.ID_BYTES :], b"")


def _is_queue(key: bytes) -> bool:
    return key.startswith(SIGNAL) and key.startswith(QUEUE, _KEY_BYTES)


def queued_keys(reader: Reads, key: bytes) -> Iterable[bytes]:
    """Returns the keys of a signal's queued values, oldest first."""
    queue = queue_at(reader, key)
    return families.scan_keys(reader, key_of(PAGE, queue.id)) if queue else ()


def readdress(writer: Writer, own: bytes, payload_digest: bytes) -> None:
    """Lets a signal count as sent for this payload."""
    if receiver := receiver_at(writer, own):
        for key in _with_copy(writer, own):
            writer.put(writer.tables.families, key + RECEIVER, receiver._replace(payload_digest=payload_digest).pack())


def _with_copy(reader: Reads, own: bytes) -> list[bytes]:
    """The job may have a copy of a triggered run's signal, which a handler that is not strict would get instead."""
    signal, copy = (value_at(reader, own), receiver_at(reader, own)), key_of_copy(own)
    return [own, copy] if copy != own and (value_at(reader, copy), receiver_at(reader, copy)) == signal else [own]


def forget_outdated(writer: Writer, job: int) -> None:
    """Forgets the signals that were sent for another payload. Call when a job that has not begun gets a new one."""
    if writer.has_rows(writer.tables.families) and (sent := keys_of(writer, job, 0)):
        digest, receivers = job_digest(writer, job), {key: receiver_at(writer, key) for key in sent.values()}
        forget(writer, [key for key, one in receivers.items() if one and one != Receiver(one.is_triggered, digest)])


def is_triggered(reader: Reads, execution: int) -> bool:
    return exists(reader, key_of(TRIGGERED, execution))


def set_triggered(writer: Writer, execution: int) -> None:
    writer.put(writer.tables.families, key_of(TRIGGERED, execution), b"")


def find(reader: Reads, job: int, family: Family | None, name: str) -> Seen | None:
    """Returns the signal of this name that the family sees. None stands for a one-off's scheduled run."""
    if family and exists(reader, key := signal_key(job, family.id, name)):
        return Seen(name, key)
    if not exists(reader, key := signal_key(job, 0, name)):
        return None
    receiver = receiver_at(reader, key)
    if not (receiver and receiver.is_triggered) and not (family and is_triggered(reader, family.execution)):
        return Seen(name, key)
    journal = journals.of_execution(reader, family.execution) if family else None
    if journal is None or journal.strict:
        return None
    digest = receiver.payload_digest if receiver else _first_digest(reader, job)
    return Seen(name, key, is_shared=True) if digest == journal.payload_digest else None


def first(reader: Reads, family: Family, names: Sequence[str]) -> Seen | None:
    """Returns the signal that came first. Shared ones come last.

    Signals that earlier releases wrote may have no ARRIVAL row, and then rank by `names`.
    """
    came = [seen for name in names if (seen := find(reader, family.job, family, name))]
    return min(came, key=lambda seen: (seen.is_shared, _arrival_at(reader, seen.key)), default=None)


def _first_digest(reader: Reads, job: int) -> bytes:
    """Returns the hash of the payload of the job's first run, for a signal without a RECEIVER row."""
    oldest = next(families.of_job(reader, job), None)
    journal = journals.of_execution(reader, oldest.execution) if oldest else None
    return (
        journal.payload_digest if journal and not is_triggered(reader, journal.execution) else job_digest(reader, job)
    )


def job_digest(reader: Reads, job: int) -> bytes:
    """Returns the hash of the job's present payload, like `journals.payload_digest`."""
    table, key = reader.tables.payloads, keys.pack_id(job)
    return payloads.stored_digest(reader, table, key) or keys.digest_key((reader.get(table, key) or b"",))
