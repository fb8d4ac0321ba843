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
        # When the chores last ran, when they asked to run again, and until when they are postponed.
        self._ran_s = self._due_s = self._not_before_s = -math.inf
        # Whether any poll since the last run was busy, and whether any has left the chores out.
        self._was_busy = self._is_owed = False

    def note_result(self) -> None:
        """Call it when a command of the chores has its result."""
        self._due_s = min(self._due_s, self._ran_s + WORKING_EVERY_S)

    def hurry(self) -> None:
        """Makes the next `poll` run the chores."""
        self._due_s = -math.inf

    def poll(self, now_s: float, *, is_busy: bool) -> float:
        """Runs the chores, unless they are postponed, and returns the seconds until the next call is due.

        With `is_busy`, this run and the following one are postponed by up to BUSY_EVERY_S, so that one run follows a
        burst of entries. An idle node postpones nothing, because it would have to wake up once more to make up for it.
        """
        self._was_busy |= is_busy
        if is_busy and not self._is_owed and now_s >= self._not_before_s:
            self._not_before_s = now_s + BUSY_EVERY_S
        if (left_s := min(self._not_before_s, self._due_s) - now_s) > 0:
            self._is_owed = True
            return left_s
        self._ran_s, self._due_s, self._not_before_s = now_s, math.inf, now_s + BUSY_EVERY_S * self._was_busy
        self._was_busy = self._is_owed = False
        wait_s = self._do(now_s)
        self._due_s = min(self._due_s, now_s + wait_s)
        return wait_s
