"""Keeps a LocalCluster's timers running while a test has frozen the time, as with freezegun."""

import asyncio

from raftsched.client.transport.blocking import now_s


def with_real_time(loop: asyncio.AbstractEventLoop) -> asyncio.AbstractEventLoop:
    """Makes a loop that has no timers yet use a clock that freezegun does not replace, and returns the loop."""
    vars(loop)["time"] = now_s
    return loop
