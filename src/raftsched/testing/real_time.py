"""Keeps a LocalCluster's timers running while a test has frozen the time, as with freezegun."""

import asyncio
import time


def monotonic_s() -> float:
    """Reads a monotonic clock that freezegun does not replace, unlike `time.monotonic`."""
    return time.clock_gettime(time.CLOCK_MONOTONIC)


def with_real_time(loop: asyncio.AbstractEventLoop) -> asyncio.AbstractEventLoop:
    """Makes a loop that has no timers yet use `monotonic_s`, and returns the loop."""
    vars(loop)["time"] = monotonic_s
    return loop
