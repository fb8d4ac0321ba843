"""Decides how long a node lets new jobs and successes gather before its next round (rounds.py).

That saves rounds only while work keeps arriving. Where each job is sent by the one before it, all that can arrive does
so at once, and waiting would slow every step. So after a wait whose second half has brought nothing, the node does not
linger for a while.
"""

import math

LINGER_S = 0.05
# Chains of jobs thus spend at most a tenth of their time waiting.
REST_S = 10 * LINGER_S
# A lone job, and a single chain, lease one execution at a time.
_FEWEST_LEASED = 2


class Lingering:
    """All times are monotonic."""

    def __init__(self) -> None:
        self.end_s = -math.inf
        # When the latest send or report arrived, and until when the node does not linger.
        self.arrived_s = self._rest_end_s = -math.inf

    def may_follow(self, leased: int, now_s: float) -> bool:
        """Whether the node may linger after a round that has leased this many executions."""
        return leased >= _FEWEST_LEASED and now_s >= self._rest_end_s

    def begin(self, now_s: float) -> None:
        self.end_s = now_s + LINGER_S

    def end(self, now_s: float) -> None:
        """Call it whenever a round begins."""
        if self.arrived_s + LINGER_S / 2 < self.end_s <= now_s:
            self._rest_end_s = now_s + REST_S
        self.end_s = -math.inf
