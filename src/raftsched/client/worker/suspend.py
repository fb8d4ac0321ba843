"""Measures how long the machine was suspended, for example while a laptop slept.

The monotonic clock stops during a suspend, but leases keep expiring on the cluster. `Session` therefore deducts the
measured time from the time that its leases have left.
"""

import time

# A clock that keeps running during a suspend; see clock_gettime(2). macOS has no CLOCK_BOOTTIME, but its
# CLOCK_MONOTONIC includes suspends, unlike `time.monotonic` there.
_CLOCK_WITH_SUSPEND = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
# Smaller differences are noise from reading two clocks one after the other.
_MIN_SUSPEND_S = 0.01


def _total_suspended_s() -> float:
    # A delay between the two reads makes the difference smaller with this order, so it cannot be mistaken for a
    # suspend.
    return time.clock_gettime(_CLOCK_WITH_SUSPEND) - time.monotonic()


class SuspendMeter:
    """Reports each suspend once."""

    def __init__(self) -> None:
        # The total suspended time that is already accounted for. A delay between the two clocks' reads would make this
        # baseline too small, and later look like a suspend, so the larger of two measurements is used.
        self._reported_s = max(_total_suspended_s(), _total_suspended_s())

    def suspended_s(self) -> float:
        """Returns the seconds for which the machine was suspended since the last call."""
        suspended_s = _total_suspended_s() - self._reported_s
        if suspended_s < _MIN_SUSPEND_S:
            return 0.0
        self._reported_s += suspended_s
        return suspended_s
