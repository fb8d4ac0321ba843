"""Carries large leases and acknowledgements in fragments, so that heartbeats and their responses can overtake them.

Each direction of a stream has one fragment in flight. The node chooses the sizes for both directions, so that a
fragment takes a small part of the heartbeat interval. Everything here runs on the event loop.
"""

import asyncio
import time
from collections.abc import Callable

from raftsched.dispatch.worker_messages import MAX_RESULT_BYTES
from raftsched.model.errors import ProtocolViolation
from raftsched.v1 import worker_pb2

SMALLEST_BYTES = 32 << 10
_LARGEST_BYTES = 512 << 10
_GROWTH = 4
_HEARTBEAT_FRACTION = 0.1
# The largest Ack, with room for its ids, times and notes.
MAX_UPLOAD_BYTES = MAX_RESULT_BYTES + (1 << 20)
# The size of all Acks that a node is receiving in fragments or committing.
UPLOAD_BUDGET_BYTES = 48 << 20
# An upload that waits for that budget or for its commit gets a receipt this often, so that the worker keeps waiting.
_BUSY_EVERY_S = 1.0

Send = Callable[[worker_pb2.ServerMessage], None]


class _Sizes:
    """Adapts the size of one message's fragments to their round trip."""

    def __init__(self, heartbeat_interval_s: float) -> None:
        self._target_s = heartbeat_interval_s * _HEARTBEAT_FRACTION
        self._began_s = time.monotonic()
        self._latest_bytes = 0

    def next_bytes(self) -> int:
        """Call it when the previous fragment has arrived."""
        began_s, self._began_s = self._began_s, time.monotonic()
        fitting_bytes = int(self._latest_bytes / max((self._began_s - began_s) / self._target_s, 1 / _GROWTH))
        self._latest_bytes = min(max(SMALLEST_BYTES, fitting_bytes), _LARGEST_BYTES)
        return self._latest_bytes


class Download:
    """A lease on its way to a worker. `unsent` is the rest of its message."""

    def __init__(self, message: worker_pb2.ServerMessage, heartbeat_interval_s: float) -> None:
        batch = message.lease_batch
        self.lease = worker_pb2.LeasedExecutions(token=batch.token, execution_ids=batch.execution_ids)
        self.unsent = memoryview(message.SerializeToString())
        self._sizes = _Sizes(heartbeat_interval_s)

    def next_fragment(self) -> worker_pb2.ServerMessage:
        size = self._sizes.next_bytes()
        data, self.unsent = bytes(self.unsent[:size]), self.unsent[size:]
        fragment = worker_pb2.Fragment(data=data, remaining_bytes=len(self.unsent), token=self.lease.token)
        return worker_pb2.ServerMessage(fragment=fragment)


class UploadBudget:
    """Admits the uploads of all streams in order. Invariant: the admitted ones fit into UPLOAD_BUDGET_BYTES."""

    def __init__(self) -> None:
        self._free_bytes = UPLOAD_BUDGET_BYTES
        # An ordered set.
        self._waiting: dict[Upload, None] = {}

    def enter(self, upload: "Upload") -> None:
        self._waiting[upload] = None
        self._admit()

    def leave(self, upload: "Upload") -> None:
        if upload in self._waiting:
            del self._waiting[upload]
        else:
            self._free_bytes += upload.size_bytes
        self._admit()

    def _admit(self) -> None:
        while self._waiting and (first := next(iter(self._waiting))).size_bytes <= self._free_bytes:
            del self._waiting[first]
            self._free_bytes -= first.size_bytes
            first.ask_for_more()


class Upload:
    """An Ack on its way from a worker, from its first fragment until `end`. Raises ProtocolViolation."""

    def __init__(
        self, first: worker_pb2.Fragment, budget: UploadBudget, send: Send, heartbeat_interval_s: float
    ) -> None:
        self._data = bytearray(first.data)
        self.size_bytes = len(self._data) + first.remaining_bytes
        if not len(self._data) <= SMALLEST_BYTES < self.size_bytes <= MAX_UPLOAD_BYTES:
            raise ProtocolViolation(
                f"must be at most the first {SMALLEST_BYTES:,} bytes of a longer message of up to {MAX_UPLOAD_BYTES:,}",
                field="fragment",
            )
        self._budget, self._send, self._sizes = budget, send, _Sizes(heartbeat_interval_s)
        # Whether it is the worker's turn.
        self._awaits_fragment = False
        self._timer = asyncio.get_running_loop().call_later(_BUSY_EVERY_S, self._say_if_busy)
        budget.enter(self)

    def ask_for_more(self) -> None:
        self._awaits_fragment = True
        self._send_receipt(self._sizes.next_bytes())

    def add(self, fragment: worker_pb2.Fragment) -> worker_pb2.Ack | None:
        """Takes a further fragment, and returns the Ack if it is complete."""
        self._data += fragment.data
        if not self._awaits_fragment or len(self._data) + fragment.remaining_bytes != self.size_bytes:
            raise ProtocolViolation("must follow the receipt of the previous one, and continue it", field="fragment")
        if fragment.remaining_bytes:
            self.ask_for_more()
            return None
        message = worker_pb2.WorkerMessage.FromString(bytes(self._data))
        if not message.HasField("ack"):
            raise ProtocolViolation("only an ack may be sent in fragments", field="fragment")
        self._data, self._awaits_fragment = bytearray(), False
        return message.ack

    def end(self) -> None:
        """Frees the upload's part of the budget, and lets the worker begin its next message."""
        self._timer.cancel()
        self._budget.leave(self)
        self._send_receipt(SMALLEST_BYTES)

    def _say_if_busy(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_BUSY_EVERY_S, self._say_if_busy)
        if not self._awaits_fragment:
            self._send_receipt(0)

    def _send_receipt(self, next_bytes: int) -> None:
        self._send(worker_pb2.ServerMessage(fragment_receipt=worker_pb2.FragmentReceipt(next_bytes=next_bytes)))
