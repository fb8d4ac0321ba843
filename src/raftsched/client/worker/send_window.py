"""Limits the bytes of results on their way to the nodes, so that heartbeats find the line free.

Data in the buffers of sockets and proxies cannot be overtaken. A sender therefore starts with little, and keeps more
under way only while the answers come about as fast as the fastest one did.
"""

import math

SMALLEST_BYTES = 32 * 1024
# An answer may take this share of the heartbeat interval longer than the fastest one.
_DELAY_SHARE = 0.2


class SendWindow:
    """Doubles with each round of prompt answers, and halves with each round of late ones."""

    def __init__(self, *, largest_bytes: int, heartbeat_interval_s: float) -> None:
        self.size_bytes = SMALLEST_BYTES
        self._under_way_bytes = 0
        self._largest_bytes = largest_bytes
        self._delay_s = heartbeat_interval_s * _DELAY_SHARE
        self._fastest_s = math.inf

    @property
    def room_bytes(self) -> int:
        """While this is above 0, one more message of any size may be sent."""
        return max(0, self.size_bytes - self._under_way_bytes)

    def sent(self, size_bytes: int) -> None:
        self._under_way_bytes += size_bytes

    def answered(self, size_bytes: int, after_s: float) -> None:
        self._fastest_s = min(self._fastest_s, after_s)
        if after_s > self._fastest_s + self._delay_s:
            self.size_bytes = max(self.size_bytes - size_bytes // 2, SMALLEST_BYTES)
        elif 2 * self._under_way_bytes >= self.size_bytes:
            # A window that was mostly empty proves nothing about the line.
            self.size_bytes = min(self.size_bytes + min(size_bytes, self.size_bytes), self._largest_bytes)
        self._under_way_bytes -= size_bytes

    def lost(self, size_bytes: int) -> None:
        """A message will get no answer. The window starts anew: the amount of data may have been the cause."""
        self._under_way_bytes -= size_bytes
        self.size_bytes = SMALLEST_BYTES
