"""Bounds the size of the requests that a node works on. Each is copied several times on its way to the log.

`arrivals.py` bounds the requests that have not arrived yet.
"""

import asyncio
from collections.abc import Callable
from typing import Any

from raftsched.common.heap_trimming import HeapTrimmer
from raftsched.model.errors import TooManyRequests

# Up to this size, the limit on the number of calls is bound enough.
SMALL_BYTES = 16 << 10
# The requests up to this size have a budget of their own, so that larger ones cannot starve them.
MEDIUM_BYTES = 512 << 10
MEDIUM_BUDGET_BYTES = 16 << 20
LARGE_BUDGET_BYTES = 28 << 20


def too_many(retry_after_ms: int = 1_000) -> TooManyRequests:
    return TooManyRequests("This node gets too many large requests; try again.", retry_after_ms=str(retry_after_ms))


class LargeRequests:
    """The requests of one server that are not small. Only the event loop uses it."""

    def __init__(self) -> None:
        # By the call's task. gRPC and aiohttp have one for each call.
        self._sizes: dict[asyncio.Task[Any], int] = {}
        # The sum of the sizes, by whether they are above MEDIUM_BYTES.
        self._used_bytes = {False: 0, True: 0}
        self._trimmer = HeapTrimmer()

    def has_room(self, size_bytes: int) -> bool:
        """Whether a request of this size would be accepted now. One that exceeds its budget is accepted alone."""
        used_bytes = self._used_bytes[is_large := size_bytes > MEDIUM_BYTES]
        return not used_bytes or used_bytes + size_bytes <= (LARGE_BUDGET_BYTES if is_large else MEDIUM_BUDGET_BYTES)

    def parse(self, deserializer: Callable[[bytes], Any], data: bytes) -> Any:
        """Returns the request or, if its budget is used up, an error for the handler to raise.

        The request counts until its task ends, or calls `release`.
        """
        if (size := len(data)) > SMALL_BYTES and (task := asyncio.current_task()) and task not in self._sizes:
            if not self.has_room(size):
                self._trimmer.postpone()
                return too_many()
            self._used_bytes[size > MEDIUM_BYTES] += size
            self._sizes[task] = size
            task.add_done_callback(self._release)
        return deserializer(data)

    def release(self) -> None:
        """Stops counting the current task's request, before its response is sent."""
        if self._sizes and (task := asyncio.current_task()) in self._sizes:
            task.remove_done_callback(self._release)
            self._release(task)

    def _release(self, task: asyncio.Task[Any]) -> None:
        size = self._sizes.pop(task)
        self._used_bytes[size > MEDIUM_BYTES] -= size
        if size > MEDIUM_BYTES:
            self._trimmer.postpone()
