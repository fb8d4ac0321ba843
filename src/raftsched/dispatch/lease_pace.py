"""Flow control for leases: limits the bytes in flight to a worker to what its bandwidth can carry.

Without the limit, a large batch of leased executions could be revoked while it is still in transit, because a lease
that the worker's heartbeats do not list within the *grant timeout* is released. Heartbeat responses would also queue
behind it. On request, the worker sends a *receipt* when a batch has arrived, and the bandwidth is estimated from these.

A receipt costs the node a message outside the exchange interval. So it is requested only if the limit is near, or if
the estimate is a heartbeat interval old. Otherwise the worker's Acks show what has arrived.
"""

from collections import deque
from typing import NamedTuple

from raftsched.dispatch.stream_groups import PAYLOAD_BYTES_LIMIT

# A worker without receipts may also have kept gRPC's limit of 4 MiB for a message. The rest is for ids and settings.
UNPACED_BYTES_LIMIT = 3 << 20
SMALLEST_ALLOWANCE_BYTES = 32 * 1024
# A batch becomes a checkpoint once this many bytes were sent since the last one. That is below the smallest allowance
# (the most bytes in flight).
CHECKPOINT_BYTES = SMALLEST_ALLOWANCE_BYTES // 2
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
# Receipts begin while a third of the allowance is still free, so that leases continue until the first one arrives.
_RESERVE_DIVISOR = 3


class _Checkpoint(NamedTuple):
    """A batch whose arrival is tracked."""

    token: int
    sent_s: float
    # The stream's running total just after the batch was sent.
    sent_bytes: int
    # The running total after which the bytes were still in flight at `sent_s`. It leaves out earlier checkpoints
    # without a receipt, which may have arrived long before.
    since_bytes: int
    wants_receipt: bool


class LeasePace:
    """The send window of one worker stream, in bytes of lease messages. It belongs to the core thread.

    Invariant: `_received_bytes` <= `_sent_bytes`, and the allowance is at least SMALLEST_ALLOWANCE_BYTES.

    Invariant: a stream whose allowance is used up has a receipt coming. A receipt may lower the allowance, so all
    checkpoints after one that wants a receipt want one too.
    """

    def __init__(self, heartbeat_interval_s: float, *, has_receipts: bool = True) -> None:
        # Without receipts, only the size of each batch is limited.
        self._has_receipts = has_receipts
        # The size of the latest batch, divided by its number of executions.
        self._bytes_per_execution: float = BYTES_PER_EXECUTION
        # The token of a batch of this stream that an Ack has named. Only the event loop sets it.
        self.reported_token = 0
        self._heartbeat_interval_s = heartbeat_interval_s
        # When the bandwidth must be measured again, because it may have fallen.
        self._measure_at_s = 0.0
        # The time within which all bytes in flight should arrive.
        self._budget_s = heartbeat_interval_s * _BUDGET_FRACTION
        # The most bytes that may be in flight. Each receipt adjusts it, and only a receipt that took longer than
        # `_budget_s` lowers it.
        self._allowance_bytes = SMALLEST_ALLOWANCE_BYTES
        # The running totals of bytes sent, and of bytes that are known to have arrived.
        self._sent_bytes = 0
        self._received_bytes = 0
        # The checkpoints that are not known to have arrived, oldest first.
        self._checkpoints: deque[_Checkpoint] = deque()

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
        checkpoints = self._checkpoints
        while checkpoints and checkpoints[0].token <= self.reported_token and not checkpoints[0].wants_receipt:
            self._received_bytes = checkpoints.popleft().sent_bytes
        covered_bytes = checkpoints[-1].sent_bytes if checkpoints else self._received_bytes
        is_awaiting = checkpoints[-1].wants_receipt if checkpoints else False
        is_due = self._sent_bytes - covered_bytes >= CHECKPOINT_BYTES or (probes and not is_awaiting)
        if not (self._has_receipts and is_due):
            return False
        # Without a receipt, the allowance must last for another batch of this size, and until the next checkpoint.
        is_tight = self.free_bytes < max(size_bytes, CHECKPOINT_BYTES + self._allowance_bytes // _RESERVE_DIVISOR)
        if wants_receipt := is_awaiting or is_tight or probes or now_s >= self._measure_at_s:
            self._measure_at_s = now_s + self._heartbeat_interval_s
        since_bytes = max(checkpoints[-1].since_bytes, self._received_bytes) if is_awaiting else covered_bytes
        checkpoints.append(_Checkpoint(token, now_s, self._sent_bytes, since_bytes, wants_receipt))
        return wants_receipt

    def received(self, token: int, now_s: float) -> None:
        """Handles a receipt: the batch with this token has arrived, and so have all earlier ones."""
        arrived = []
        while self._checkpoints and self._checkpoints[0].token <= token:
            arrived.append(self._checkpoints.popleft())
        if not arrived:
            return
        self._received_bytes = arrived[-1].sent_bytes
        # Each checkpoint gives a lower bound on the bandwidth.
        fitting_bytes = max(
            (self._received_bytes - one.since_bytes) / max((now_s - one.sent_s) / self._budget_s, 1 / _GROWTH)
            for one in arrived
        )
        is_timely = now_s - arrived[-1].sent_s <= self._budget_s
        self._allowance_bytes = max(
            int(fitting_bytes), self._allowance_bytes if is_timely else SMALLEST_ALLOWANCE_BYTES
        )
