"""Congestion control for the ack buffer: limits the result bytes in flight, so that heartbeats are not delayed.

A result is in flight until a node confirms that the cluster has stored it. Heartbeats use the same streams, and cannot
overtake data in socket and proxy buffers. The window therefore starts small, and grows only while confirmations arrive
about as fast as the fastest one so far.
"""

import math

MIN_BYTES = 32 * 1024
# A confirmation is late if it takes this fraction of the heartbeat interval longer than the fastest one.
_DELAY_FRACTION = 0.2


class SendWindow:
    """A send window that doubles per round trip of prompt confirmations, and halves per round trip of late ones.

    Only `AckBuffer` uses it, on the event loop. Every `sent` is followed by one `confirmed` or `lost` of the same size.

    Invariant: `MIN_BYTES <= size_bytes <= largest_bytes`. The bytes in flight may exceed `size_bytes`, because the
    window can shrink and the last message may have any size.
    """

    def __init__(self, *, largest_bytes: int, heartbeat_interval_s: float) -> None:
        # The size of the window, and the total size of the messages that are sent but neither confirmed nor lost.
        self.size_bytes = MIN_BYTES
        self._in_flight_bytes = 0
        self._largest_bytes = largest_bytes
        self._delay_s = heartbeat_interval_s * _DELAY_FRACTION
        # The shortest round trip so far.
        self._fastest_s = math.inf

    @property
    def free_bytes(self) -> int:
        """The unused part of the window. While it is above 0, one more message of any size may be sent."""
        return max(0, self.size_bytes - self._in_flight_bytes)

    def sent(self, size_bytes: int) -> None:
        self._in_flight_bytes += size_bytes

    def confirmed(self, size_bytes: int, after_s: float) -> None:
        """Records a confirmation that arrived `after_s` after its message was sent, and adjusts the window."""
        self._fastest_s = min(self._fastest_s, after_s)
        if after_s > self._fastest_s + self._delay_s:
            self.size_bytes = max(self.size_bytes - size_bytes // 2, MIN_BYTES)
        elif 2 * self._in_flight_bytes >= self.size_bytes:
            # The window grows only if it was at least half full. Otherwise the round trip says nothing about bandwidth.
            self.size_bytes = min(self.size_bytes + min(size_bytes, self.size_bytes), self._largest_bytes)
        self._in_flight_bytes -= size_bytes

    def lost(self, size_bytes: int) -> None:
        """Records a message that will not be confirmed. The window resets, because congestion may be the cause."""
        self._in_flight_bytes -= size_bytes
        self.size_bytes = MIN_BYTES
