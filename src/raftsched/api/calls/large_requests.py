"""Bounds the size of the large requests that a node works on. Each is copied several times on its way to the log."""

import asyncio
from collections.abc import Callable
from typing import Any

from raftsched.model.errors import TooManyRequests

LARGE_BYTES = 512 << 10
BUDGET_BYTES = 96 << 20


class LargeRequests:
    """The large unary calls of one server. Only the event loop uses it."""

    def __init__(self) -> None:
        # By the call's task. gRPC and aiohttp have one for each call.
        self._sizes: dict[asyncio.Task[Any], int] = {}

    def parse(self, deserializer: Callable[[bytes], Any], data: bytes) -> Any:
        """Returns the request or, if the budget is used up, an error for the handler to raise."""
        if len(data) > LARGE_BYTES and (task := asyncio.current_task()) and task not in self._sizes:
            if sum(self._sizes.values()) >= BUDGET_BYTES:
                return TooManyRequests("This node gets too many large requests; try again.", retry_after_ms="1000")
            self._sizes[task] = len(data)
            task.add_done_callback(self._sizes.pop)
        return deserializer(data)
