"""The large messages of one connection, which travel in fragments: rule W49 of docs/worker-protocol.md."""

from collections import deque

from raftsched.v1 import worker_pb2

# A larger Ack is sent in fragments.
MAX_WHOLE_BYTES = 256 * 1024
# A message that must be repeated may have been too slow, and only the receipts of fragments show its progress.
MAX_WHOLE_REPEAT_BYTES = 64 * 1024
_FIRST_BYTES = 32 * 1024


class Fragments:
    """Only `NodeStream` changes it."""

    def __init__(self) -> None:
        # The fencing token and the parts of the lease that is arriving; 0 and empty if there is none.
        self.token = 0
        self._arrived: list[bytes] = []
        # What is left of each outgoing message.
        self.unsent: deque[memoryview] = deque()
        # The most data in the next outgoing fragment; 0 until the node's receipt has allowed one.
        self.next_bytes = _FIRST_BYTES

    def add(self, fragment: worker_pb2.Fragment) -> worker_pb2.ServerMessage | None:
        """Takes an incoming fragment, and returns the message if it is complete."""
        self.token = fragment.token
        self._arrived.append(fragment.data)
        if fragment.remaining_bytes:
            return None
        data, self._arrived, self.token = b"".join(self._arrived), [], 0
        return worker_pb2.ServerMessage.FromString(data)

    def take(self) -> worker_pb2.WorkerMessage | None:
        """Returns the next outgoing fragment, if one may be sent."""
        if not (self.unsent and self.next_bytes):
            return None
        data, size, self.next_bytes = self.unsent.popleft(), self.next_bytes, 0
        if rest := data[size:]:
            self.unsent.appendleft(rest)
        return worker_pb2.WorkerMessage(
            fragment=worker_pb2.Fragment(data=bytes(data[:size]), remaining_bytes=len(rest))
        )
