"""The framing and the pace of exchanges on one stream: rules W44 and W45 of docs/worker-protocol.md.

An *exchange* is one message that contains everything a worker has to say. The messages inside it are its *parts*.
"""

from collections import deque
from dataclasses import dataclass

from raftsched.client.transport import chance
from raftsched.v1 import worker_pb2

# This many results, or credit for this many executions, are worth a message however busy the node is.
FULL_EXCHANGE = 1_000

_MAX_PARTS = 1_000
# Only a single part may be larger. A heartbeat cannot overtake an exchange that is being sent.
_MAX_BYTES = 128 * 1024
# Each interval varies by this fraction, so that workers which a node has served together do not return together.
_JITTER = 0.1
_MAX_CONFIRM_WAIT_S = 1.0


def take_exchange(queue: deque[tuple[str, bytes]]) -> bytes:
    """Removes as many (kind, serialized part) entries as fit into one exchange, at least one, and serializes it."""
    message = worker_pb2.WorkerMessage()
    parts, size_bytes = message.exchange.messages, 0
    while queue and len(parts) < _MAX_PARTS:
        size_bytes += len(queue[0][1])
        if parts and size_bytes > _MAX_BYTES:
            break
        parts.add().MergeFromString(queue.popleft()[1])
    return message.SerializeToString()


@dataclass(slots=True)
class Pace:
    """When a connection may carry its next routine exchange. Only `NodeStream` changes it."""

    # The node's latest `interval_ms`. It stays 0 with a node that does not use exchanges.
    interval_s: float = 0.0
    # The monotonic time of the previous exchange, and the random factor for the interval after it.
    _sent_s: float = float("-inf")
    _jitter: float = 1.0

    def sent(self, now_s: float) -> None:
        self._sent_s, self._jitter = now_s, chance.uniform(1 - _JITTER, 1 + _JITTER)

    def due_s(self, *, awaits_confirm: bool) -> float:
        """Returns the time of the next exchange. `awaits_confirm` says whether earlier results are unconfirmed."""
        least_s = _MAX_CONFIRM_WAIT_S if awaits_confirm and self.interval_s else 0.0
        return self._sent_s + max(self.interval_s * self._jitter, least_s)
