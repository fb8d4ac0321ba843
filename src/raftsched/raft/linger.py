"""Decides how long the leader waits, so that the commands of several nodes share an entry.

The state machine merges the like commands of an entry, and so pays their fixed cost once. A busy node proposes again as
soon as its commands are applied. Without a linger, the nodes would therefore take turns, each with an entry of its own.
"""

import math
from collections.abc import Set

LONGEST_LINGER_S = 0.02
# However slowly the leader applies, it holds back only bulk commands for longer than this.
LONGEST_HOLD_S = 1.0


class Linger:
    """The leader waits until the proposers of its latest entry have proposed again.

    The wait lasts while it applies that entry, and then at most as long again. So it delays neither a node that is the
    only one to propose, nor a command that reaches an idle cluster. Each leadership has its own object.
    """

    def __init__(self) -> None:
        # The first and the last of the entries that the leader has last appended together, and their proposers.
        self._first = self._last = 0
        self._expected: Set[int] = frozenset()
        # The monotonic time at which the wait ends, once those entries are applied.
        self.until_s = -math.inf

    def appended(self, first: int, last: int, proposers: Set[int]) -> None:
        self._first, self._last, self._expected, self.until_s = first, last, proposers, -math.inf

    def applied(self, index: int, queued: Set[int], took_s: float, now_s: float) -> None:
        """`queued` has the proposers of the waiting commands, here and in `holds`."""
        if index == self._last and len(self._expected | queued) > 1:
            self.until_s = now_s + min(took_s, LONGEST_LINGER_S)

    def holds(self, queued: Set[int], applied_index: int, now_s: float) -> bool:
        """Whether to append nothing yet. A leader that is behind with earlier entries does not hold up the others."""
        is_applying = self._first <= applied_index + 1 <= self._last
        return (is_applying or now_s < self.until_s) and not self._expected <= queued
