"""Measures how long the machine was suspended, for example while a laptop slept.

The monotonic clock stops during a suspend, but leases keep expiring on the cluster. `Session` therefore deducts the
measured time from its TTL.
"""

import time

# A clock that keeps running during a suspend; see clock_gettime(2). macOS has no CLOCK_BOOTTIME, but its
# CLOCK_MONOTONIC includes suspends, unlike `time.monotonic` there.
_CLOCK_WITH_SLEEP = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
# Smaller differences are noise from reading two clocks one after the other.
_SHORTEST_SLEEP_S = 0.01


def _asleep_s() -> float:
    # With the clocks read in this order, a delay between the two reads cannot be mistaken for a suspend.
    return time.clock_gettime(_CLOCK_WITH_SLEEP) - time.monotonic()


class SleepMeter:
    """Reports each suspend once."""

    def __init__(self) -> None:
        # The total suspended time that is already accounted for. Taking the larger of two reads filters out a delayed
        # read.
        self._reported_s = max(_asleep_s(), _asleep_s())

    def slept_s(self) -> float:
        """Returns the seconds for which the machine was suspended since the last call."""
        slept_s = _asleep_s() - self._reported_s
        if slept_s < _SHORTEST_SLEEP_S:
            return 0.0
        self._reported_s += slept_s
        return slept_s
