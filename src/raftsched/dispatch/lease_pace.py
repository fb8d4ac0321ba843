"""Flow control for leases: limits the bytes in flight to a worker to what its bandwidth can carry.

Without the limit, a large batch of leased executions could be revoked while it is still in transit, because a lease
that the worker's heartbeats do not list within the *grant timeout* is released. Heartbeat responses would also queue
behind it. On request, the worker sends a *receipt* when a batch has arrived, and the bandwidth is estimated from these.
It runs on the core thread.
"""

from collections import deque
from typing import NamedTuple

from raftsched.dispatch.stream_groups import PAYLOAD_BYTES_LIMIT

# A worker without receipts may also have kept gRPC's limit of 4 MiB for a message. The rest is for ids and settings.
UNPACED_BYTES_LIMIT = 3 << 20
SMALLEST_ALLOWANCE_BYTES = 32 * 1024
# A receipt is requested once this many bytes were sent since the last request. That is below the smallest allowance
# (the most bytes in flight), so a stream whose allowance is used up always has a receipt coming.
RECEIPT_EVERY_BYTES = SMALLEST_ALLOWANCE_BYTES // 2
# All bytes in flight should arrive within this fraction of the heartbeat interval.
_BUDGET_FRACTION = 0.3
# One receipt raises the allowance to at most this multiple of the bytes that were in flight once its batch was sent.
_GROWTH = 4
# What an execution's ids, time, attempt number and kind index take in a message, roughly.
BYTES_PER_EXECUTION = 26
# A lease asks for as many executions as are expected to fill this much of the free bytes.
_FILL_FRACTION = 0.9
# The allowance counts as used up once less than an eighth of it is free. The rest would only buy a tiny lease, as in
# TCP's silly window syndrome.
_LEAST_FREE_DIVISOR = 8


class _Awaited(NamedTuple):
    """A batch for which a receipt was requested."""

    token: int
    sent_s: float
    # The stream's running totals just after the batch was sent.
    sent_bytes: int
    received_bytes: int


class LeasePace:
    """The send window of one worker stream, in bytes of lease messages.

    Invariant: `_received_bytes` <= `_sent_bytes`, and the allowance is at least SMALLEST_ALLOWANCE_BYTES.
    """

    def __init__(self, heartbeat_interval_s: float, *, has_receipts: bool = True) -> None:
        # Without receipts, only the size of each batch is limited.
        self._has_receipts = has_receipts
        # The size of the latest batch, divided by its number of executions.
        self._bytes_per_execution: float = BYTES_PER_EXECUTION
        # The time within which all bytes in flight should arrive.
        self._budget_s = heartbeat_interval_s * _BUDGET_FRACTION
        # The most bytes that may be in flight. Each receipt adjusts it, and only a receipt that took longer than
        # `_budget_s` lowers it.
        self._allowance_bytes = SMALLEST_ALLOWANCE_BYTES
        # The running totals of bytes sent, and of bytes that receipts have confirmed.
        self._sent_bytes = 0
        self._received_bytes = 0
        # The batches whose receipts are outstanding, oldest first.
        self._awaited: deque[_Awaited] = deque()

    @property
    def free_bytes(self) -> int:
        """The size limit for the next batch. At 0, the stream waits for a receipt."""
        if not self._has_receipts:
            return UNPACED_BYTES_LIMIT
        free_bytes = self._allowance_bytes - self._sent_bytes + self._received_bytes
        return min(free_bytes, PAYLOAD_BYTES_LIMIT) if free_bytes >= self._allowance_bytes // _LEAST_FREE_DIVISOR else 0

    def limits(self) -> tuple[int, int]:
        """Returns how many executions are likely to fit into `free_bytes`, and those bytes.

        The state machine enforces the bytes only for payloads and the like, and must choose again if they exceed it.
        """
        free_bytes = self.free_bytes
        return free_bytes and max(1, int(_FILL_FRACTION * free_bytes / self._bytes_per_execution)), free_bytes

    def sent(self, token: int, executions: int, size_bytes: int, now_s: float, *, probes: bool = False) -> bool:
        """Counts a batch as sent, and returns whether to request a receipt for it.

        With `probes`, even a small batch gets one, unless another receipt is outstanding.
        """
        self._bytes_per_execution = size_bytes / executions
        self._sent_bytes += size_bytes
        covered_bytes = self._awaited[-1].sent_bytes if self._awaited else self._received_bytes
        is_due = self._sent_bytes - covered_bytes >= RECEIPT_EVERY_BYTES or (probes and not self._awaited)
        if not (self._has_receipts and is_due):
            return False
        self._awaited.append(_Awaited(token, now_s, self._sent_bytes, self._received_bytes))
        return True

    def received(self, token: int, now_s: float) -> None:
        """Handles a receipt: the batch with this token has arrived, and so have all earlier ones."""
        while self._awaited and self._awaited[0].token <= token:
            batch = self._awaited.popleft()
            self._received_bytes = batch.sent_bytes
            budgets_taken = (now_s - batch.sent_s) / self._budget_s
            fitting_bytes = int((batch.sent_bytes - batch.received_bytes) / max(budgets_taken, 1 / _GROWTH))
            least_bytes = self._allowance_bytes if budgets_taken <= 1 else SMALLEST_ALLOWANCE_BYTES
            self._allowance_bytes = max(fitting_bytes, least_bytes)
