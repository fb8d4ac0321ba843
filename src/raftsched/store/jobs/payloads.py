"""The tables `payloads`, by job, and `execution_payloads`, for executions that do not use their job's payload.

    id u64 -> payload
    id u64, _DIGEST -> the payload's `keys.digest_key`

Invariant: a payload has a digest row exactly if it is *large*: above SMALL_PAYLOAD_MAX_BYTES.
Etags and journals depend on payloads, and the digest saves them from reading megabytes.

An execution's payload may lie under another key; `movable_payloads.key_of` finds it.
"""

from collections.abc import Sequence
from itertools import compress

from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.store import keys
from raftsched.store.environment import Reader, Table
from raftsched.store.writer import Writer

_DIGEST = b"d"


def append(writer: Writer, packed_jobs: Sequence[bytes], payloads: Sequence[bytes]) -> None:
    """Stores the payloads of new jobs. An empty payload gets no row."""
    table, stored = writer.tables.payloads, [*filter(None, payloads)]
    stored_keys = [*compress(packed_jobs, payloads)]
    writer.put_many(table, stored_keys, stored, append=True)
    if max(map(len, stored), default=0) > SMALL_PAYLOAD_MAX_BYTES:
        for key, payload in zip(stored_keys, stored, strict=True):
            _update_digest(writer, table, key, payload)


def replace(writer: Writer, packed_job: bytes, payload: bytes) -> None:
    """Changes a job's payload."""
    if payload:
        put(writer, writer.tables.payloads, packed_job, payload)
    else:
        delete(writer, writer.tables.payloads, packed_job)


def set_boundary(writer: Writer, packed_job: bytes, execution_key: bytes) -> None:
    """Records that the job's executions up to this one were created with an earlier payload."""
    writer.put(writer.tables.extras, keys.extra(packed_job, keys.EXTRA_PAYLOAD_BOUNDARY), execution_key)


def is_before_change(reader: Reader, packed_job: bytes, execution: int) -> bool:
    """Whether the execution was created before its job's payload last changed."""
    boundary = reader.get(reader.tables.extras, keys.extra(packed_job, keys.EXTRA_PAYLOAD_BOUNDARY))
    return boundary is not None and execution <= keys.unpack_id(boundary)


def put(writer: Writer, table: Table, key: bytes, payload: bytes) -> None:
    writer.put(table, key, payload)
    _update_digest(writer, table, key, payload)


def delete(writer: Writer, table: Table, key: bytes) -> None:
    writer.delete(table, key)
    writer.delete(table, key + _DIGEST)


def read_counted(writer: Writer, table: Table, key: bytes) -> bytes:
    """Returns a payload, and counts it towards the command's budget. Every replica must make the same call."""
    payload = writer.get(table, key) or b""
    writer.read_bytes += len(payload)
    return payload


def stored_digest(reader: Reader, table: Table, key: bytes) -> bytes | None:
    """Returns the digest of a large payload; None for any other."""
    return reader.get(table, key + _DIGEST)


def _update_digest(writer: Writer, table: Table, key: bytes, payload: bytes) -> None:
    if len(payload) > SMALL_PAYLOAD_MAX_BYTES:
        writer.put(table, key + _DIGEST, keys.digest_key((payload,)))
    else:
        writer.delete(table, key + _DIGEST)
