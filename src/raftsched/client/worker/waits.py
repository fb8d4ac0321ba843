"""Bounds how long a leased execution waits for a slot or a process: rule W36 of docs/worker-protocol.md.

A run timeout counts from the lease. Without the bound, an execution that was prefetched just before the handlers slowed
down would spend its run timeout waiting, and fail.
"""

import asyncio
from collections.abc import Callable, Iterable

from raftsched.client.worker.leases import HeldLeaseBlock
from raftsched.client.worker.runners import RunnerPool

# An execution may wait for this share of its run timeout, within the two bounds. The lower bound gives it the time to
# reach a free slot, however short its run timeout is.
_RUN_TIMEOUT_SHARE = 0.1
_MIN_WAIT_S = 0.05
_MAX_WAIT_S = 1.0
_CHECK_INTERVAL_S = 0.025


class WaitWatch:
    """Calls `release` when an execution has waited for too long. Only the event loop uses this class.

    Invariant: `_timer` is pending while any execution waits.
    """

    def __init__(self, pool: RunnerPool, release: Callable[[], None]) -> None:
        self._pool = pool
        self._release = release
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Schedules a check, unless one is pending. Call it when work arrives."""
        if self._timer is None:
            self._timer = self._loop.call_later(_CHECK_INTERVAL_S, self._check)

    def catch_up(self) -> None:
        """Runs a check that is due. After a handler has blocked the loop, the next one would start before the timer."""
        if self._timer is not None and self._timer.when() <= self._loop.time():
            self._timer.cancel()
            self._check()

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _check(self) -> None:
        self._timer = None
        now_s, waiting = self._pool.now_s(), self._pool.waiting()
        if any(_is_overdue(block, indexes, now_s - block.received_s) for block, indexes in waiting):
            self._release()
        elif waiting:
            self.start()


def _is_overdue(block: HeldLeaseBlock, indexes: Iterable[int], waited_s: float) -> bool:
    """Whether any of these executions has waited too long. Normally the lease block's age alone decides."""
    if waited_s <= longest_wait_s(block.shortest_run_timeout_ms):
        return False
    settings = {
        block.settings_indexes[index] if block.settings_indexes else 0
        for index in indexes
        if index not in block.dropped
    }
    return any(waited_s > longest_wait_s(block.settings[one].run_timeout_ms) for one in settings)


def longest_wait_s(run_timeout_ms: int) -> float:
    """Returns how long an execution with this run timeout (0: none) may wait."""
    share_s = run_timeout_ms / 1000 * _RUN_TIMEOUT_SHARE if run_timeout_ms else _MAX_WAIT_S
    return max(_MIN_WAIT_S, min(_MAX_WAIT_S, share_s))
