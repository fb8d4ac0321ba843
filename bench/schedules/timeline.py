"""Divides a system's time into phases: registering, settling, the idle window, and the burst from the due time on.

A schedule names its due time, so that time is chosen before the first schedule is registered.
"""

import math
from typing import NamedTuple

IDLE_S = 20
# The idle window ends this long before the due time, so that it includes no preparation for the burst.
GAP_S = 2
# Registering may take this much longer than a sample predicts.
_MARGIN_FACTOR, _MARGIN_S = 1.5, 10


class Plan(NamedTuple):
    """What an application is asked to register."""

    schedules: int
    # The due time leaves at least this long for registering.
    reserved_s: float
    # Registering stops after this long, even if the due time would leave more.
    share_s: float
    # The least time from the end of registering to the idle window.
    settle_s: float

    def due_s(self, began_s: float) -> int:
        """Returns the first whole minute that leaves time for all earlier phases. Times count from the epoch."""
        return 60 * math.ceil((began_s + self.reserved_s + self.settle_s + IDLE_S + GAP_S) / 60)

    def stop_s(self, began_s: float) -> float:
        """Returns the time from which no further schedule is registered."""
        return min(began_s + self.share_s, self.due_s(began_s) - GAP_S - IDLE_S - self.settle_s)


def plan_for(schedules: int, sampled_per_s: float, limit_s: float, settle_s: float) -> Plan:
    """Plans a run in which registering gets at most half of `limit_s`."""
    share_s = limit_s / 2
    return Plan(schedules, min(share_s, _MARGIN_FACTOR * schedules / sampled_per_s + _MARGIN_S), share_s, settle_s)
