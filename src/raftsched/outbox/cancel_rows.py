"""Defines the outbox rows that hold a cancel instead of a job. signal_rows.py has the cancels by name.

    job: _BY_KEY, a CancelJobsByKeyRequest
    job: _BY_ID, the job's id u64

The request id and `due_ms` are like a signal's.
"""

import copy
from typing import Any

from google.protobuf.message import DecodeError

from raftsched.client.calls.create_together import ScopedKey
from raftsched.client.errors import InvalidField
from raftsched.client.internal.stored_jobs import stored_key
from raftsched.client.tasks.cancels import Cancel, CancelById, CancelByKey, CancelByName
from raftsched.outbox.signal_rows import addressed_row, check_lookup, columns_of
from raftsched.outbox.table import Claimed
from raftsched.v1 import job_pb2

# No protobuf message begins with these bytes, whose wire type does not exist.
_BY_KEY, _BY_ID = b"\x17", b"\x1f"
_ID_BYTES = 8


def cancel_row(cancel: Cancel, request_id: str | None = None) -> dict[str, Any]:
    """Returns the column values of the cancel's row. `request_id` overrides its own. Raises InvalidField."""
    if isinstance(cancel, CancelByName):
        return addressed_row(cancel, request_id)
    if isinstance(cancel, CancelById):
        return columns_of(cancel.handler, _BY_ID + cancel.job_id.to_bytes(_ID_BYTES), request_id)
    check_lookup(request := copy.copy(cancel.request))
    if request_id:
        request.ClearField("request_id")
    return columns_of(cancel.handler, _BY_KEY + request.SerializeToString(), request_id)


def is_cancel(row: Claimed) -> bool:
    return row.job.startswith((_BY_KEY, _BY_ID))


def cancel_of(row: Claimed) -> CancelByKey | CancelById:
    """Raises InvalidField for a damaged row."""
    if row.job.startswith(_BY_ID) and len(job_id := row.job.removeprefix(_BY_ID)) == _ID_BYTES:
        return CancelById(row.handler, int.from_bytes(job_id))
    if (request := _request(row)) is None:
        raise InvalidField("these bytes are not a cancel", field="job")
    # A relay that repeats the row must spare the key's newer jobs.
    request.request_id = request.request_id or row.request_id
    return CancelByKey(request)


def key_of(row: Claimed) -> ScopedKey | None:
    """Returns the job key of a job or a cancel. Tolerates any other row."""
    if (request := _request(row)) is None:
        return stored_key(row.job)
    return request.namespace or "default", request.handler, request.key


def _request(row: Claimed) -> job_pb2.CancelJobsByKeyRequest | None:
    if not row.job.startswith(_BY_KEY):
        return None
    try:
        return job_pb2.CancelJobsByKeyRequest.FromString(row.job.removeprefix(_BY_KEY))
    except DecodeError:
        return None
