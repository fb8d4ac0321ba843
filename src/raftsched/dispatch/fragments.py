"""Carries large leases and acknowledgements in fragments, so that heartbeats and their responses can overtake them.

Each direction of a stream has one fragment in flight. The node chooses the sizes for both directions, so that a
fragment takes a small part of the heartbeat interval. Everything here runs on the event loop.
"""

import asyncio
import time
from collections.abc import Callable

from raftsched.common.heap_trimming import HeapTrimmer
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
UPLOAD_BUDGET_BYTES = 32 << 20
# An upload that has been arriving for this long is *slow*. Those have a budget of their own, and hold up no others.
_SLOW_AFTER_S = 1.5
SLOW_BUDGET_BYTES = 64 << 20
# An upload that waits for the budget or for its commit gets a receipt this often, so that the worker keeps waiting.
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
    """Admits the uploads of all streams in order.

    Invariant: each admitted upload counts either against `_free_bytes` or, in `_slow`, against SLOW_BUDGET_BYTES.
    """

    def __init__(self) -> None:
        self._free_bytes = UPLOAD_BUDGET_BYTES
        # An ordered set.
        self._waiting: dict[Upload, None] = {}
        self._slow: dict[Upload, int] = {}
        self._trimmer = HeapTrimmer()

    def enter(self, upload: "Upload") -> None:
        self._waiting[upload] = None
        self._admit()

    def leave(self, upload: "Upload") -> None:
        if upload in self._waiting:
            del self._waiting[upload]
        elif upload in self._slow:
            del self._slow[upload]
        else:
            self._free_bytes += upload.size_bytes
        self._trimmer.postpone()
        self._admit()

    def note_slow(self, upload: "Upload") -> None:
        """Moves an admitted upload to the budget of the slow ones, if that has room."""
        if upload not in self._slow and sum(self._slow.values()) + upload.size_bytes <= SLOW_BUDGET_BYTES:
            self._slow[upload] = upload.size_bytes
            self._free_bytes += upload.size_bytes
            self._admit()

    def _admit(self) -> None:
        while self._waiting and (first := next(iter(self._waiting))).size_bytes <= self._free_bytes:
            del self._waiting[first]
            self._free_bytes -= first.size_bytes
            first.admit()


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
        self._admitted_s = 0.0
        self._timer = asyncio.get_running_loop().call_later(_BUSY_EVERY_S, self._check_progress)
        budget.enter(self)

    def admit(self) -> None:
        self._admitted_s = time.monotonic()
        self._ask_for_more()

    def _ask_for_more(self) -> None:
        self._awaits_fragment = True
        self._send_receipt(self._sizes.next_bytes())

    def add(self, fragment: worker_pb2.Fragment) -> worker_pb2.Ack | None:
        """Takes a further fragment, and returns the Ack if it is complete."""
        self._data += fragment.data
        if not self._awaits_fragment or len(self._data) + fragment.remaining_bytes != self.size_bytes:
            raise ProtocolViolation("must follow the receipt of the previous one, and continue it", field="fragment")
        if fragment.remaining_bytes:
            self._ask_for_more()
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

    def _check_progress(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_BUSY_EVERY_S, self._check_progress)
        if not self._awaits_fragment:
            self._send_receipt(0)
        elif time.monotonic() - self._admitted_s >= _SLOW_AFTER_S:
            self._budget.note_slow(self)

    def _send_receipt(self, next_bytes: int) -> None:
        self._send(worker_pb2.ServerMessage(fragment_receipt=worker_pb2.FragmentReceipt(next_bytes=next_bytes)))
