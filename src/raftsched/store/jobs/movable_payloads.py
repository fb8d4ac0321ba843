"""Large payloads that have entered an overlap queue. They change their owner without being read or copied.

One command may start the queued occurrences of thousands of jobs, or move a whole queue to another job. The rows are in
`execution_payloads`, under the id 0, which no execution has:

    _STORED, number u64 -> payload, with its digest row (payloads.py)
    _OF_QUEUE, job u64, place u64 -> a reference: number u64, the payload's size u64
    _OF_EXECUTION, execution u64 -> a reference

The key of a reference is the payload's *owner*. Invariant: between commands, each payload has exactly one.
"""

from collections.abc import Sequence
from typing import NamedTuple

from raftsched.store import id_columns, keys
from raftsched.store.cursors import end_keys, ids_with_rows, keys_with_prefix
from raftsched.store.environment import Reader
from raftsched.store.jobs import payloads
from raftsched.store.writer import Writer

_STORED, _OF_QUEUE, _OF_EXECUTION = (keys.NO_EXECUTION + kind for kind in (b"p", b"q", b"e"))


class Reference(NamedTuple):
    number: int
    size_bytes: int

    @property
    def key(self) -> bytes:
        return _STORED + keys.pack_id(self.number)


def queue_owner(packed_job: bytes, place: int) -> bytes:
    return _OF_QUEUE + packed_job + keys.pack_id(place)


def execution_owner(execution_key: bytes) -> bytes:
    return _OF_EXECUTION + execution_key


def store(writer: Writer, payload: bytes) -> Reference:
    """Stores a payload, which the caller must `give` to an owner."""
    table = writer.tables.execution_payloads
    ends = end_keys(writer.cursor(table), _STORED)
    last = keys.unpack_id(ends[-1].removeprefix(_STORED)[: keys.ID_BYTES]) if ends else 0
    reference = Reference(last + 1, len(payload))
    payloads.put(writer, table, reference.key, payload)
    return reference


def give(writer: Writer, owner: bytes, reference: Reference) -> None:
    writer.put(writer.tables.execution_payloads, owner, id_columns.pack_ids(reference))


def take(writer: Writer, owner: bytes) -> Reference | None:
    """Removes the owner's reference, if it has one. The caller must `give` it to another owner."""
    if reference := _find(writer, owner):
        writer.delete(writer.tables.execution_payloads, owner)
    return reference


def key_of(reader: Reader, execution_key: bytes) -> bytes:
    """Returns the key of an execution's own payload, whether that is movable or not."""
    reference = _find(reader, execution_owner(execution_key))
    return reference.key if reference else execution_key


def delete(writer: Writer, owner: bytes) -> None:
    if reference := take(writer, owner):
        payloads.delete(writer, writer.tables.execution_payloads, reference.key)


def delete_of_executions(writer: Writer, execution_keys: Sequence[bytes]) -> None:
    _delete_all(writer, _OF_EXECUTION, execution_keys)


def delete_of_queues(writer: Writer, packed_jobs: Sequence[bytes]) -> None:
    _delete_all(writer, _OF_QUEUE, packed_jobs)


def _delete_all(writer: Writer, prefix: bytes, packed_ids: Sequence[bytes]) -> None:
    cursor = writer.cursor(writer.tables.execution_payloads)
    if any(keys_with_prefix(cursor, prefix)):
        ids = [*ids_with_rows(cursor, prefix, [*map(keys.unpack_id, packed_ids)])]
        for owner in [key for one in ids for key in keys_with_prefix(cursor, prefix + keys.pack_id(one))]:
            delete(writer, owner)


def _find(reader: Reader, owner: bytes) -> Reference | None:
    value = reader.get(reader.tables.execution_payloads, owner)
    return Reference(*keys.unpack_pair(value)) if value else None
