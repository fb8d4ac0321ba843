"""Notices when a worker stalls: every handler slot is taken and no handler ends.

Work that a stalled worker has asked for in advance would wait there while other workers are idle.
"""

import asyncio
import time
from collections.abc import Callable

from raftsched.client.worker.runners import RunnerPool

# A stall is counted in looks, not in time: a process that was merely descheduled catches up between two looks.
_LOOK_EVERY_S = 0.012
_LOOKS = 3
# Handlers that stall their worker for longer than this gain nothing from prefetching.
_SHORT_STALL_S = 0.25
# A stall predicts the next one for so long after its end.
_REMEMBERED_S = 0.5


class StallWatch:
    """Calls `withdraw_credit` when a stall begins, and `give_back` once it lasts longer than expected.

    Handlers that all take a tenth of a second stall their worker regularly; it keeps what it has prefetched.
    """

    def __init__(
        self, pool: RunnerPool, *, slots: int, withdraw_credit: Callable[[], None], give_back: Callable[[], None]
    ) -> None:
        self._pool = pool
        self._slots = slots
        self._withdraw_credit = withdraw_credit
        self._give_back = give_back
        self._timer: asyncio.TimerHandle | None = None
        self._finished = 0
        # Looks in a row that found all slots taken by the same handlers, and the time of the first.
        self._looks = 0
        self._began_s = 0.0
        # The length of the last stall, and until when it is remembered.
        self._last_s = 0.0
        self._remembered_until_s = 0.0

    @property
    def may_prefetch(self) -> bool:
        """Whether work beyond the free slots is likely to begin soon."""
        is_slow = self._last_s > _SHORT_STALL_S and time.monotonic() < self._remembered_until_s
        return self._looks < _LOOKS and not is_slow

    def update(self) -> None:
        """Call when work has arrived or handlers have ended."""
        self._note_progress()
        if self._timer is None and self._pool.unfinished >= self._slots:
            self._timer = asyncio.get_running_loop().call_later(_LOOK_EVERY_S, self._look)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _note_progress(self) -> bool:
        """Whether a handler has ended since the last call, which ends a stall."""
        if self._finished == self._pool.finished:
            return False
        if self._looks >= _LOOKS:
            now_s = time.monotonic()
            self._last_s, self._remembered_until_s = now_s - self._began_s, now_s + _REMEMBERED_S
        self._finished, self._looks = self._pool.finished, 0
        return True

    def _look(self) -> None:
        self._timer = None
        if not self._note_progress() and self._pool.running >= self._slots:
            if not self._looks:
                self._began_s = time.monotonic()
            self._looks += 1
        if self._looks >= _LOOKS:
            self._withdraw_credit()
            is_expected = self._began_s < self._remembered_until_s and self._last_s <= _SHORT_STALL_S
            if not is_expected or time.monotonic() - self._began_s > 2 * self._last_s:
                self._give_back()
                return
        self.update()
