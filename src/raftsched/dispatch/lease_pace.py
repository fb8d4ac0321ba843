"""Fits the payloads on their way to a worker to the speed of its line. Runs on the core thread.

A batch that takes longer than the grant timeout is taken back before it arrives, and answers to heartbeats wait behind
it. The worker's receipts show how much its line carries.
"""

from collections import deque
from typing import NamedTuple

from raftsched.state.results import Leased
from raftsched.state.rules.dependencies import upstreams

SMALLEST_ALLOWANCE_BYTES = 32 * 1024
# Below the smallest allowance, so that a stream without room always has a receipt coming.
RECEIPT_EVERY_BYTES = SMALLEST_ALLOWANCE_BYTES // 2
# Everything under way should arrive within this share of the heartbeat interval.
_BUDGET_FRACTION = 0.3
# The allowance grows to at most this many times an amount that has arrived in time.
_GROWTH = 4


class _Awaited(NamedTuple):
    token: int
    sent_s: float
    # The stream's totals just after the batch was sent.
    sent_bytes: int
    received_bytes: int


class LeasePace:
    """Belongs to one stream."""

    def __init__(self, heartbeat_interval_s: float) -> None:
        self._budget_s = heartbeat_interval_s * _BUDGET_FRACTION
        self._allowance_bytes = SMALLEST_ALLOWANCE_BYTES
        self._sent_bytes = 0
        self._received_bytes = 0
        self._awaited: deque[_Awaited] = deque()

    @property
    def free_bytes(self) -> int:
        """The limit for the next batch. At 0 the stream waits for a receipt."""
        return max(0, self._allowance_bytes - self._sent_bytes + self._received_bytes)

    def sent(self, leased: Leased, now_s: float) -> bool:
        """Counts a batch, and returns whether it needs a receipt."""
        self._sent_bytes += sum(map(len, leased.payloads))
        self._sent_bytes += upstreams.BYTES_EACH * sum(len(found) for _, found in leased.upstreams)
        covered_bytes = self._awaited[-1].sent_bytes if self._awaited else self._received_bytes
        if self._sent_bytes - covered_bytes < RECEIPT_EVERY_BYTES:
            return False
        self._awaited.append(_Awaited(leased.token, now_s, self._sent_bytes, self._received_bytes))
        return True

    def received(self, token: int, now_s: float) -> None:
        """The batch with this token has arrived, and so have all before it."""
        while self._awaited and self._awaited[0].token <= token:
            batch = self._awaited.popleft()
            self._received_bytes = batch.sent_bytes
            budgets_taken = (now_s - batch.sent_s) / self._budget_s
            fitting_bytes = int((batch.sent_bytes - batch.received_bytes) / max(budgets_taken, 1 / _GROWTH))
            least_bytes = self._allowance_bytes if budgets_taken <= 1 else SMALLEST_ALLOWANCE_BYTES
            self._allowance_bytes = max(fitting_bytes, least_bytes)
