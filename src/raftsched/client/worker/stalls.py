"""Detects a stall: every handler slot is occupied and no handler finishes.

Executions that a stalled worker has prefetched would wait there while other workers are idle. During a stall, `Link`
therefore withdraws its credit (its request for more executions), and releases the prefetched executions to the cluster.
"""

import asyncio
import time
from collections.abc import Callable

from raftsched.client.worker.runners import RunnerPool

# A stall is `_STALL_CHECKS` consecutive checks in which no handler has finished. It is counted in checks and not in
# time, so that a pause of this whole process is not mistaken for a stall: its handlers finish between the next two
# checks.
_CHECK_INTERVAL_S = 0.012
_STALL_CHECKS = 3
# A stall of up to this length is *short*. After a longer stall, prefetching stays off for `_REMEMBERED_S`.
_SHORT_STALL_S = 0.25
# For this long after its end, a stall's length is used to predict the next stall.
_REMEMBERED_S = 0.5


class StallWatch:
    """Calls `withdraw_credit` during a stall, and `release` unless the stall is expected to end soon.

    A stall is expected to end soon if a short stall ended within `_REMEMBERED_S` before it began, and it has lasted at
    most twice as long as that one. For example, handlers that all take 0.1 s stall the worker regularly, and the worker
    keeps its prefetched executions.

    Only the event loop uses this class. Invariant: the worker is stalled exactly while `_checks >= _STALL_CHECKS`. The
    count returns to 0 only when a handler finishes.
    """

    def __init__(
        self, pool: RunnerPool, *, slots: int, withdraw_credit: Callable[[], None], release: Callable[[], None]
    ) -> None:
        self._pool = pool
        self._slots = slots
        self._withdraw_credit = withdraw_credit
        self._release = release
        # The timer of the next check. It is started only while the pool has enough executions to fill every slot.
        self._timer: asyncio.TimerHandle | None = None
        # The pool's total of finished handlers when it was last read.
        self._finished = 0
        # The number of checks that found every slot occupied since a handler last finished, and the time of the first.
        self._checks = 0
        self._began_s = 0.0
        # The duration of the last stall, and the monotonic time until which it is remembered.
        self._last_s = 0.0
        self._remembered_until_s = 0.0

    @property
    def may_prefetch(self) -> bool:
        """Whether the worker may request more executions than it has slots.

        It may not during a stall, or for `_REMEMBERED_S` after a stall that was longer than `_SHORT_STALL_S`.
        """
        is_slow = self._last_s > _SHORT_STALL_S and time.monotonic() < self._remembered_until_s
        return self._checks < _STALL_CHECKS and not is_slow

    def update(self) -> None:
        """Ends the current stall if a handler has finished, and schedules a check if there is work for every slot.

        Call it when work arrives or handlers finish.
        """
        self._note_progress()
        if self._timer is None and self._pool.unfinished >= self._slots:
            self._timer = asyncio.get_running_loop().call_later(_CHECK_INTERVAL_S, self._check)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _note_progress(self) -> bool:
        """Whether a handler has finished since the last call. If so, the current stall is recorded as over."""
        if self._finished == self._pool.finished:
            return False
        if self._checks >= _STALL_CHECKS:
            now_s = time.monotonic()
            self._last_s, self._remembered_until_s = now_s - self._began_s, now_s + _REMEMBERED_S
        self._finished, self._checks = self._pool.finished, 0
        return True

    def _check(self) -> None:
        self._timer = None
        if not self._note_progress() and self._pool.running >= self._slots:
            if not self._checks:
                self._began_s = time.monotonic()
            self._checks += 1
        if self._checks >= _STALL_CHECKS:
            self._withdraw_credit()
            is_expected = self._began_s < self._remembered_until_s and self._last_s <= _SHORT_STALL_S
            if not is_expected or time.monotonic() - self._began_s > 2 * self._last_s:
                self._release()
                return
        self.update()
