"""The real clocks of this machine. They implement `raft.ports.Clock`, which the simulator replaces."""

import time


class SystemClock:
    """Wall clock in milliseconds since the epoch, monotonic clock in seconds."""

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def monotonic(self) -> float:
        return time.monotonic()
