"""Spaces out the checks that need not follow every message. A single create takes the leader four steps."""

import math
from collections.abc import Callable

# While entries keep coming, the chores are done this often.
BUSY_EVERY_S = 0.01


class Chores:
    """`do` gets the monotonic time, and returns the seconds until it is due again."""

    def __init__(self, do: Callable[[float], float]) -> None:
        self._do = do
        self._not_before_s = -math.inf

    def hurry(self) -> None:
        self._not_before_s = -math.inf

    def step(self, now_s: float, *, is_busy: bool) -> float:
        """Returns the seconds to the next call. An idle node puts nothing off, since that would cost a wake-up."""
        if now_s < self._not_before_s:
            return self._not_before_s - now_s
        wait_s = self._do(now_s)
        if is_busy:
            self._not_before_s = now_s + min(wait_s, BUSY_EVERY_S)
        return wait_s
