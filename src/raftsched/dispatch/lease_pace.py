"""Flow control for leases: limits the bytes in flight to a worker to what its bandwidth can carry.

Without the limit, a large batch of leased executions could be revoked while it is still in transit, because a lease
that the worker's heartbeats do not list within the *grant timeout* is released. Heartbeat responses would also queue
behind it. On request, the worker sends a *receipt* when a batch has arrived, and the bandwidth is estimated from these.
It runs on the core thread.
"""

from collections import deque
from typing import NamedTuple

from raftsched.state.results import Leased
from raftsched.state.rules.dependencies import upstreams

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
# The allowance counts as used up once less than an eighth of it is free. The rest would only buy a tiny lease, as in
# TCP's silly window syndrome.
_LEAST_FREE_DIVISOR = 8


def message_bytes(leased: Leased) -> int:
    """Estimates the size of a lease's message."""
    return (
        BYTES_PER_EXECUTION * len(leased.executions)
        + len(leased.kinds)
        + sum(map(len, leased.payloads))
        + sum(trace.ByteSize() for trace in leased.traces)
        + sum(len(row.value) + len(row.message) for row in leased.progress.values())
        + sum(upstreams.BYTES_EACH + len(one.error) for _, found in leased.upstreams for one in found)
    )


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

    def __init__(self, heartbeat_interval_s: float) -> None:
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
        free_bytes = self._allowance_bytes - self._sent_bytes + self._received_bytes
        return free_bytes if free_bytes >= self._allowance_bytes // _LEAST_FREE_DIVISOR else 0

    def sent(self, leased: Leased, now_s: float) -> bool:
        """Counts a batch as sent, and returns whether to request a receipt for it."""
        self._sent_bytes += message_bytes(leased)
        covered_bytes = self._awaited[-1].sent_bytes if self._awaited else self._received_bytes
        if self._sent_bytes - covered_bytes < RECEIPT_EVERY_BYTES:
            return False
        self._awaited.append(_Awaited(leased.token, now_s, self._sent_bytes, self._received_bytes))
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
