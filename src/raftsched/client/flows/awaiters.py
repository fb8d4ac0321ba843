"""Finds what awaits an asyncio task. asyncio does not say, but the garbage collector reports the task's callbacks."""

import asyncio
import gc
from functools import partial
from types import BuiltinMethodType, FunctionType, MethodType
from typing import Any


def is_left_by_gather(task: asyncio.Future[Any] | None) -> bool:
    """Whether the task works for a `gather` that has already raised the error of another task."""
    seen = set()
    while task is not None and task not in seen:
        seen.add(task)
        if (gather := _gather_of(task)) is not None and gather.done():
            return True
        task = gather or notified_by(task)
    return False


def notified_by(future: asyncio.Future[Any]) -> asyncio.Future[Any] | None:
    """Returns the task that the future's callback wakes. Python 3.11's `wait_for` has another future in between."""
    for one in _callbacks(future):
        if type(one) in (MethodType, BuiltinMethodType) and isinstance(one.__self__, asyncio.Task):
            return one.__self__
        if type(one) is partial and one.args and isinstance(one.args[0], asyncio.Future):
            return one.args[0]
    return None


def _callbacks(future: asyncio.Future[Any]) -> list[Any]:
    """Returns them among other objects. A future refers to its first directly, and to the others in a list of pairs."""
    referents = gc.get_referents(future)
    later = [pair[0] for one in referents if type(one) is list for pair in one if type(pair) is tuple and pair]
    return referents + later


def _gather_of(future: asyncio.Future[Any]) -> asyncio.Future[Any] | None:
    for one in _callbacks(future):
        if type(one) is FunctionType and one.__module__ == "asyncio.tasks" and one.__qualname__.startswith("gather."):
            variables = gc.get_referents(*one.__closure__ or ())
            return next(
                (
                    gather
                    for gather in variables
                    if isinstance(gather, asyncio.Future) and not isinstance(gather, asyncio.Task)
                ),
                None,
            )
    return None
