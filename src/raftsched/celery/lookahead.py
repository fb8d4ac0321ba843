"""Decides how many tasks a Celery worker claims before a slot of its pool is free.

A task starts only after the cluster has recorded its claim, which takes a round trip. Without claims ahead, a pool of
quick tasks would mostly wait. But if the machine dies, each claimed task counts as begun. So the worker claims only
what its slots will start within two round trips, and nothing ahead if its tasks take longer than that.
"""

import math
import time
from collections.abc import Callable

_MIN_HORIZON_S, _MAX_HORIZON_S = 0.02, 0.25
_MAX_AHEAD = 64
_RECENT_S = 0.5
# The weight of the newest sample in a mean.
_WEIGHT = 0.05


class Lookahead:
    """The recent durations of tasks and of claims. Only the worker's main loop uses it."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        # Moving averages; None before the first sample.
        self._task_s: float | None = None
        self._claim_s: float | None = None
        # When the latest task finished, and the exponentially decaying number of finished tasks at that time.
        self._finished_s = -math.inf
        self._recent = 0.0

    def finished(self, task_s: float) -> None:
        now_s = self._clock()
        self._recent, self._finished_s = 1 + self._recent * math.exp((self._finished_s - now_s) / _RECENT_S), now_s
        # The bound lets the mean recover soon after one very long task.
        self._task_s = _averaged(self._task_s, min(task_s, 10.0))

    def claimed(self, claim_s: float) -> None:
        self._claim_s = _averaged(self._claim_s, min(claim_s, _MAX_HORIZON_S))

    def ahead(self, slots: int) -> int:
        """Returns 0 or a power of two, so that the number rarely changes."""
        if self._task_s is None or self._clock() - self._finished_s > _MAX_HORIZON_S:
            return 0
        horizon_s = min(max(2 * (self._claim_s or 0.0), _MIN_HORIZON_S), _MAX_HORIZON_S)
        # One quick task says nothing about the next ones, so the number grows with the tasks that have finished.
        count = int(min(slots * horizon_s / max(self._task_s, 1e-6), self._recent / 2, max(slots, _MAX_AHEAD)))
        return 1 << count.bit_length() >> 1


def _averaged(mean: float | None, sample: float) -> float:
    return sample if mean is None else mean + _WEIGHT * (sample - mean)
