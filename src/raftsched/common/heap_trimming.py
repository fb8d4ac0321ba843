"""Returns the memory of large messages to the system, once a burst of them is over."""

import asyncio

from raftsched.common import system

_QUIET_S = 2.0


class HeapTrimmer:
    """Trims the heap when `postpone` has not been called for a while. Only one event loop uses it."""

    def __init__(self) -> None:
        self._timer: asyncio.TimerHandle | None = None

    def postpone(self) -> None:
        """Call it when a large message has been freed."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(_QUIET_S, system.trim_heap)
