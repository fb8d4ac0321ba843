"""Finds what awaits an asyncio task. asyncio does not say, but the garbage collector reports the task's callbacks."""

import asyncio
import gc
from collections.abc import Iterator
from functools import partial
from types import BuiltinMethodType, CoroutineType, FunctionType, MethodType
from typing import Any


def chain_of(task: asyncio.Future[Any] | None) -> Iterator[asyncio.Future[Any]]:
    """Yields the task, what awaits it, and so on. It follows `await`, `wait_for`, `gather` and a TaskGroup."""
    seen = set()
    while task is not None and task not in seen:
        seen.add(task)
        yield task
        task = _gather_of(task) or _notified_by(task)


def gathers_of(task: asyncio.Future[Any] | None) -> list[asyncio.Future[Any]]:
    """Returns the futures of the `gather`s that the task works for, from the inside out."""
    return [gather for one in chain_of(task) if (gather := _gather_of(one)) is not None]


def is_left_by_gather(task: asyncio.Future[Any] | None) -> bool:
    """Whether the task works for a `gather` that has already raised the error of another task."""
    return any(gather.done() for gather in gathers_of(task))


def coroutines_of(task: asyncio.Future[Any]) -> Iterator["CoroutineType[Any, Any, Any]"]:
    """Yields the task's stack, from the outside in. A worker wraps its own coroutine in a `Sliced`."""
    coroutine: Any = task.get_coro() if isinstance(task, asyncio.Task) else None
    while hasattr(coroutine, "cr_await"):
        yield coroutine
        coroutine = coroutine.cr_await


def _notified_by(future: asyncio.Future[Any]) -> asyncio.Future[Any] | None:
    """Returns the task that the future's callback wakes. Python 3.11's `wait_for` has another future in between."""
    parent = None
    for one in _callbacks(future):
        owner = one.__self__ if type(one) in (MethodType, BuiltinMethodType) else None
        if isinstance(owner, asyncio.Task):
            return owner
        if type(one) is partial and one.args and isinstance(one.args[0], asyncio.Future):
            return one.args[0]
        if isinstance(owner, asyncio.TaskGroup):
            parent = getattr(owner, "_parent_task", None)
    return parent


def _gather_of(future: asyncio.Future[Any]) -> asyncio.Future[Any] | None:
    for one in _callbacks(future):
        if type(one) is FunctionType and one.__module__ == "asyncio.tasks" and one.__qualname__.startswith("gather."):
            for variable in gc.get_referents(*one.__closure__ or ()):
                if isinstance(variable, asyncio.Future) and not isinstance(variable, asyncio.Task):
                    return variable
    return None


def _callbacks(future: asyncio.Future[Any]) -> list[Any]:
    """Returns them among other objects. A future refers to its first directly, and to the others in a list of pairs."""
    referents = gc.get_referents(future)
    later = [pair[0] for one in referents if type(one) is list for pair in one if type(pair) is tuple and pair]
    return referents + later
