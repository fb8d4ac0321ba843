"""Detects a stall: every handler slot is occupied and no handler finishes.

Executions that a stalled worker has prefetched would wait there while other workers are idle. During a stall, `Link`
therefore withdraws its credit (its request for more executions), and releases the prefetched executions to the cluster.
"""

import asyncio
from collections.abc import Callable

from raftsched.client.worker.runners import RunnerPool

# A stall is `_STALL_CHECKS` consecutive checks in which no handler has finished. It is counted in checks and not in
# time, so that a pause of this whole process is not mistaken for a stall: its handlers finish between the next two
# checks.
_STALL_CHECKS = 3
# Checks are one mean handler time apart, within these bounds. A stall therefore takes from 0.1 to 1 s.
_MIN_CHECK_INTERVAL_S = 0.1 / _STALL_CHECKS
_MAX_CHECK_INTERVAL_S = 1.0 / _STALL_CHECKS


class StallWatch:
    """Calls `on_stall` when a stall begins, and again after each `start` while it lasts.

    Only the event loop uses this class. Invariant: the worker is stalled exactly while `_checks >= _STALL_CHECKS`. The
    count returns to 0 only when a handler finishes.
    """

    def __init__(
        self, pool: RunnerPool, *, slots: int, mean_handler_s: Callable[[], float], on_stall: Callable[[], object]
    ) -> None:
        self._pool = pool
        # The link changes this when the worker is reconfigured.
        self.slots = slots
        self._mean_handler_s = mean_handler_s
        self._on_stall = on_stall
        # The timer of the next check. It is started only while the pool has enough executions to fill every slot.
        self._timer: asyncio.TimerHandle | None = None
        # The pool's total of finished handlers when the latest check was scheduled.
        self._finished = 0
        # The number of checks that found every slot occupied since a handler last finished.
        self._checks = 0

    def start(self) -> None:
        """Schedules a check if there is work for every slot. Call it when work arrives."""
        if self._timer is None and self._pool.unfinished >= self.slots:
            if self._finished != self._pool.finished:
                self._finished, self._checks = self._pool.finished, 0
            wait_s = max(_MIN_CHECK_INTERVAL_S, min(self._mean_handler_s(), _MAX_CHECK_INTERVAL_S))
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._check)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        self._timer = None
        if self._finished == self._pool.finished and self._pool.running >= self.slots:
            self._checks += 1
            if self._checks >= _STALL_CHECKS:
                self._on_stall()
                return
        self.start()
