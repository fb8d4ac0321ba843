"""Decides how many tasks a Celery worker claims before a slot of its pool is free.

A task starts only after the cluster has recorded its claim, which takes a round trip. Without claims ahead, a pool of
quick tasks would mostly wait. But if the machine dies, each claimed task counts as begun. So the worker claims only
what it will start within two round trips, and nothing ahead if the wait is short compared with its tasks.
"""

import math
import time
from collections.abc import Callable

_MIN_HORIZON_S, _MAX_HORIZON_S = 0.02, 0.25
# Claims ahead begin when each slot finishes this many tasks within the horizon. It then waits a tenth of its time.
_WORTHWHILE = 0.2
_MAX_AHEAD = 64
# The time over which the rate of finished tasks is averaged, and the weight of the newest claim in their mean duration.
_RECENT_S = 0.5
_WEIGHT = 0.05


class Lookahead:
    """The recent rate of tasks, and the duration of claims. Only the worker's main loop uses it.

    The rate limits itself: claims ahead raise it only until the slots are always busy.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._claim_s = 0.0
        # When the latest task finished, and the exponentially decaying number of finished tasks at that time.
        self._finished_s = -math.inf
        self._recent = 0.0

    def finished(self) -> None:
        now_s = self._clock()
        self._recent, self._finished_s = 1 + self._recent * math.exp((self._finished_s - now_s) / _RECENT_S), now_s

    def claimed(self, claim_s: float) -> None:
        self._claim_s += _WEIGHT * (min(claim_s, _MAX_HORIZON_S) - self._claim_s)

    def ahead(self, slots: int) -> int:
        """Returns how many tasks to claim ahead. It is rounded down to a power of two, so that it rarely changes."""
        horizon_s = min(max(2 * self._claim_s, _MIN_HORIZON_S), _MAX_HORIZON_S)
        expected = self._recent / _RECENT_S * horizon_s
        if expected < _WORTHWHILE * slots or self._clock() - self._finished_s > _MAX_HORIZON_S:
            return 0
        wanted = min(math.ceil(expected), max(slots, _MAX_AHEAD))
        return (1 << wanted.bit_length()) // 2
