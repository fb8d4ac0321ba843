"""Measures how long this machine was suspended. The monotonic clock stands still meanwhile, but leases run out."""

import time

# See clock_gettime(2). macOS has no CLOCK_BOOTTIME; its CLOCK_MONOTONIC counts sleep, unlike time.monotonic there.
_CLOCK_WITH_SLEEP = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
# Smaller differences come from reading two clocks one after the other.
_SHORTEST_SLEEP_S = 0.01


def _asleep_s() -> float:
    # In this order a delay between the two readings cannot look like sleep.
    return time.clock_gettime(_CLOCK_WITH_SLEEP) - time.monotonic()


class SleepMeter:
    """Reports each period of sleep once."""

    def __init__(self) -> None:
        self._reported_s = max(_asleep_s(), _asleep_s())

    def slept_s(self) -> float:
        """Returns the seconds of sleep since the last call."""
        slept_s = _asleep_s() - self._reported_s
        if slept_s < _SHORTEST_SLEEP_S:
            return 0.0
        self._reported_s += slept_s
        return slept_s
