"""Stops the work that a thread does for a call, once the call has been cancelled or has timed out.

A thread cannot be interrupted. Without this, each retry of a slow request would compete with all earlier attempts.
"""

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from threading import Event
from typing import TypeVar

T = TypeVar("T")

_abandoned: ContextVar[Event | None] = ContextVar("abandoned", default=None)


async def run_until_abandoned(work: Callable[[], T]) -> T:
    """Like `asyncio.to_thread`. If the caller is cancelled, `work` ends at its next `stop_if_abandoned`."""
    abandoned = Event()

    def run() -> T:
        _abandoned.set(abandoned)
        return work()

    try:
        return await asyncio.to_thread(run)
    finally:
        abandoned.set()


def stop_if_abandoned() -> None:
    """Raises CancelledError if nobody waits for this thread's result any more."""
    if (abandoned := _abandoned.get()) is not None and abandoned.is_set():
        raise asyncio.CancelledError
