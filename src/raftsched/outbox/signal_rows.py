"""Defines the *addressed* outbox rows, whose receiver a relay must look up: signals, and cancels by a job's name.

    job: a marker, the size of the lookup u32, the lookup, a SignalJobRequest

| Marker | Lookup | SignalJobRequest |
|---|---|---|
| _SIGNAL | a GetJobRequest | the signal |
| _SIGNAL_BY_KEY | a CancelJobsByKeyRequest, for a dry run | the signal |
| _CANCEL | a GetJobRequest | only an id |

A name or a key passes on to later jobs. So a relay *pins* the row before it sends it: it stores the id that it has
found in the SignalJobRequest, and every repeat goes to that job. If a key has two jobs, it first stores the newer
one's id as `execution_id`, and its payload's digest as `request_id`. That keeps the row from later jobs and arguments
until the choice is made; see receivers.py.

`due_ms` is stored with DUE_OFFSET_MS added. SQL recognizes the row by the prefix of its request id.
"""

import hashlib
import struct
from typing import TYPE_CHECKING, Any, NamedTuple

from google.protobuf.message import DecodeError

from raftsched.client.calls.create_together import ScopedKey
from raftsched.client.errors import InvalidField
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.internal.stored_jobs import stored_message
from raftsched.client.messages.fields import checked_request_id
from raftsched.client.tasks.cancels import CancelById, CancelByName
from raftsched.client.tasks.signals import Lookup, OutgoingSignal, Signal
from raftsched.inputs import validate
from raftsched.model import errors as node_errors
from raftsched.model.limits import JOB_KEY_MAX_LENGTH, NAME_MAX_LENGTH, SIGNAL_MAX_BYTES
from raftsched.outbox.dead_letters import deliver_cancel
from raftsched.outbox.table import Claimed, now_ms, row_request_id
from raftsched.v1 import child_pb2, job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

REQUEST_ID_PREFIX = "raftsched.signal/"
# Begins the request id of a row for which the application has given one.
GIVEN_ID_PREFIX = REQUEST_ID_PREFIX + "given/"
DUE_OFFSET_MS = 1 << 52
# No protobuf message begins with these bytes, whose wire type does not exist.
_SIGNAL, _SIGNAL_BY_KEY, _CANCEL = b"\x0f", b"\x2f", b"\x37"
_HEAD = struct.Struct(">cI")


class Addressed(NamedTuple):
    """A decoded row. `request.id` is 0 until the row is pinned."""

    row: Claimed
    lookup: Lookup
    request: child_pb2.SignalJobRequest

    @property
    def last_job_id(self) -> int:
        """The newest job that may get the row; 0 before its first lookup."""
        return self.request.id or self.request.execution_id

    async def deliver(self, client: "Client") -> None:
        """Sends a pinned row. The cluster queues a signal whose name is taken."""
        if not is_signal(self.row):
            await deliver_cancel(CancelById(self.row.handler, self.request.id), client)
            return
        request = child_pb2.SignalJobRequest()
        request.CopyFrom(self.request)
        request.ClearField("execution_id")
        request.request_id, request.distinct = self.row.request_id, True
        await ClientRpc(client).mutate(lambda stubs: stubs.children.SignalJob, request)

    def pinned_to(self, job_id: int, digest: str) -> bytes:
        """Returns the pinned row's `job`. A `digest` leaves the choice open. Protobuf merges appended fields."""
        pin = child_pb2.SignalJobRequest(id=job_id)
        if digest:
            pin = child_pb2.SignalJobRequest(execution_id=job_id, request_id=digest)
        return self.row.job + pin.SerializeToString()

    def follows(self, earlier: Claimed, key: ScopedKey | None) -> bool:
        """Whether an earlier job or cancel, which has this job key, decides what the lookup finds."""
        if isinstance(lookup := self.lookup, job_pb2.CancelJobsByKeyRequest):
            return key == (lookup.namespace or "default", lookup.handler, lookup.key)
        if lookup.HasField("name"):
            job = stored_message(earlier.job)
            return lookup.name == job_pb2.JobName(namespace=job.namespace, name=job.name)
        return lookup.created_by.request_id == earlier.request_id


def check_signal(signal: OutgoingSignal | Signal) -> None:
    """Raises InvalidField for a name or value that the cluster would refuse after the commit."""
    if (size := len(signal.request.value)) > SIGNAL_MAX_BYTES:
        raise InvalidField(f"has {size:,} bytes; at most {SIGNAL_MAX_BYTES:,} are allowed", field="value")
    try:
        validate.check_signal_name(signal.request.signal)
    except node_errors.InvalidField as error:
        raise InvalidField(error.message, field=error.field) from None


def check_lookup(lookup: Lookup) -> None:
    """Raises InvalidField for a name or a key that no job can have."""
    try:
        if isinstance(lookup, job_pb2.CancelJobsByKeyRequest):
            validate.check_text(lookup.key, JOB_KEY_MAX_LENGTH, "key")
        else:
            validate.check_text(lookup.name.name, NAME_MAX_LENGTH, "job")
    except node_errors.InvalidField as error:
        raise InvalidField(error.message, field=error.field) from None


def signal_row(outgoing: OutgoingSignal) -> dict[str, Any]:
    """Returns the column values for a signal whose job may have no id yet. Raises InvalidField."""
    # A handle that a step has stored has no specs. If it has no job id either, `addressed` raises NotSentYet.
    if not (isinstance(receiver := outgoing.receiver, tuple) and receiver[0].specs):
        return addressed_row(outgoing.addressed())
    send, position = receiver
    lookup = job_pb2.GetJobRequest()
    lookup.created_by.namespace = send.specs[position].namespace
    lookup.created_by.request_id = row_request_id(send.request_id, position, len(send.specs))
    return addressed_row(Signal(outgoing.handler, lookup, outgoing.request))


def addressed_row(one: Signal | CancelByName, request_id: str | None = None) -> dict[str, Any]:
    """Returns the column values of the row. Raises InvalidField."""
    check_lookup(one.lookup)
    marker, request = _CANCEL, b""
    if isinstance(one, Signal):
        check_signal(one)
        marker = _SIGNAL if isinstance(one.lookup, job_pb2.GetJobRequest) else _SIGNAL_BY_KEY
        request = one.request.SerializeToString()
    job = _HEAD.pack(marker, one.lookup.ByteSize()) + one.lookup.SerializeToString() + request
    return columns_of(one.handler, job, request_id)


def columns_of(handler: str, job: bytes, request_id: str | None) -> dict[str, Any]:
    """Returns the column values for any signal or cancel. A given request id is hashed, to fit behind the prefix."""
    given = request_id and GIVEN_ID_PREFIX + hashlib.sha256(request_id.encode()).hexdigest()[:32]
    return {
        "request_id": given or REQUEST_ID_PREFIX + checked_request_id(None),
        "handler": handler,
        "job": job,
        "written_ms": now_ms(),
        "due_ms": DUE_OFFSET_MS,
    }


def is_addressed(row: Claimed) -> bool:
    return row.job.startswith((_SIGNAL, _SIGNAL_BY_KEY, _CANCEL))


def is_signal(row: Claimed) -> bool:
    return row.job.startswith((_SIGNAL, _SIGNAL_BY_KEY))


def addressed_of(row: Claimed) -> Addressed:
    """Raises InvalidField for a damaged row."""
    try:
        marker, size_bytes = _HEAD.unpack_from(row.job)
        kind = job_pb2.CancelJobsByKeyRequest if marker == _SIGNAL_BY_KEY else job_pb2.GetJobRequest
        end = _HEAD.size + size_bytes
        request = child_pb2.SignalJobRequest.FromString(row.job[end:])
        return Addressed(row, kind.FromString(row.job[_HEAD.size : end]), request)
    except (struct.error, DecodeError):
        raise InvalidField("these bytes are not a signal or a cancel", field="job") from None


def has_same_receiver(row: Claimed, addressed: Claimed) -> bool:
    """Whether the row is addressed too, and names its job in the same way. Tolerates damaged rows."""
    end = _HEAD.size + int.from_bytes(addressed.job[1 : _HEAD.size])
    return is_addressed(row) and row.job[1:end] == addressed.job[1:end]
