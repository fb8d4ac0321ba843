"""Rate-limits the engine's periodic checks ("chores") while the node is busy.

The engine is polled several times per request: a single create takes four polls on the leader. Checks of disks, alerts
and upgrades need not run that often.
"""

import math
from collections.abc import Callable

# While the node is busy, the chores run at this interval, or sooner if they ask for it.
BUSY_EVERY_S = 0.05
# The interval after one of their own commands, which often has a successor.
WORKING_EVERY_S = 0.01


class Chores:
    """Calls `do` when it is due. `do` takes the monotonic time, and returns the seconds until it is due again."""

    def __init__(self, do: Callable[[float], float]) -> None:
        self._do = do
        self._ran_s = self._not_before_s = -math.inf
        # Whether any poll since the last run was busy.
        self._was_busy = False

    def note_result(self) -> None:
        """Call it when a command of the chores has its result."""
        self._not_before_s = min(self._not_before_s, self._ran_s + WORKING_EVERY_S)

    def hurry(self) -> None:
        """Makes the next `poll` run the chores."""
        self._not_before_s = -math.inf

    def poll(self, now_s: float, *, is_busy: bool) -> float:
        """Runs the chores, unless they were postponed, and returns the seconds until the next call is due.

        With `is_busy`, the following run is postponed by up to BUSY_EVERY_S. An idle node postpones nothing, because it
        would have to wake up once more to make up for the run.
        """
        self._was_busy |= is_busy
        if now_s < self._not_before_s:
            return self._not_before_s - now_s
        wait_s = self._do(now_s)
        if self._was_busy:
            self._not_before_s = now_s + min(wait_s, BUSY_EVERY_S)
        self._ran_s, self._was_busy = now_s, False
        return wait_s
