"""Defines the outbox rows that hold a signal instead of a job. Only the Django app writes them.

    job: _MARKER, the size of the next part u32, a GetJobRequest for the receiver, a SignalJobRequest without a receiver

Its `due_ms` is stored with DUE_OFFSET_MS added. SQL recognizes the row by the prefix of its request id.
"""

import struct
from typing import Any

from google.protobuf.message import DecodeError

from raftsched.client.errors import InvalidField
from raftsched.client.internal.stored_jobs import stored_message
from raftsched.client.tasks.signals import OutgoingSignal, Signal
from raftsched.inputs import validate
from raftsched.model import errors as node_errors
from raftsched.model.limits import SIGNAL_MAX_BYTES
from raftsched.outbox.table import Claimed, now_ms, row_request_id
from raftsched.v1 import child_pb2, job_pb2

REQUEST_ID_PREFIX = "raftsched.signal/"
DUE_OFFSET_MS = 1 << 52
# No protobuf message begins with this byte, whose wire type does not exist.
_MARKER = b"\x0f"
_HEAD = struct.Struct(">cI")


def check_signal(outgoing: OutgoingSignal) -> None:
    """Raises InvalidField for a name or value that the cluster would refuse after the commit."""
    if (size := len(outgoing.request.value)) > SIGNAL_MAX_BYTES:
        raise InvalidField(f"has {size:,} bytes; at most {SIGNAL_MAX_BYTES:,} are allowed", field="value")
    try:
        validate.check_signal_name(outgoing.request.signal)
    except node_errors.InvalidField as error:
        raise InvalidField(error.message, field=error.field) from None


def signal_row(outgoing: OutgoingSignal) -> dict[str, Any]:
    """Returns the column values of the signal's row. Raises InvalidField."""
    check_signal(outgoing)
    # A handle that a step has stored has no specs. If it has no job id either, `addressed` raises NotSentYet.
    if isinstance(receiver := outgoing.receiver, tuple) and receiver[0].specs:
        send, position = receiver
        lookup = job_pb2.GetJobRequest()
        lookup.created_by.namespace = send.specs[position].namespace
        lookup.created_by.request_id = row_request_id(send.request_id, position, len(send.specs))
    else:
        lookup = outgoing.addressed().lookup
    return {
        "request_id": REQUEST_ID_PREFIX + outgoing.request_id,
        "handler": outgoing.handler,
        "job": _HEAD.pack(_MARKER, lookup.ByteSize())
        + lookup.SerializeToString()
        + outgoing.request.SerializeToString(),
        "written_ms": now_ms(),
        "due_ms": DUE_OFFSET_MS,
    }


def is_signal(row: Claimed) -> bool:
    return row.job.startswith(_MARKER)


def signal_of(row: Claimed) -> Signal:
    """Raises InvalidField for a damaged row."""
    try:
        end = _HEAD.size + _HEAD.unpack_from(row.job)[1]
        lookup = job_pb2.GetJobRequest.FromString(row.job[_HEAD.size : end])
        return Signal(row.handler, lookup, child_pb2.SignalJobRequest.FromString(row.job[end:]))
    except (struct.error, DecodeError):
        raise InvalidField("these bytes are not a signal", field="job") from None


def has_same_receiver(row: Claimed, signal: Claimed) -> bool:
    """Whether the row is a signal too, and names its job in the same way. Tolerates damaged rows."""
    end = _HEAD.size + int.from_bytes(signal.job[len(_MARKER) : _HEAD.size])
    return row.job.startswith(signal.job[:end])


def creates_receiver(row: Claimed, signal: Signal) -> bool:
    """Whether the row has the job that the signal is for."""
    if signal.lookup.HasField("name"):
        job = stored_message(row.job)
        return signal.lookup.name == job_pb2.JobName(namespace=job.namespace, name=job.name)
    return signal.lookup.created_by.request_id == row.request_id
