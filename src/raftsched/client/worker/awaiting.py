"""Runs an async handler whose decorator is a plain function.

Only a call shows whether such a decorator passes the coroutine on, or runs it itself, as by `asyncio.run`. So the
decorator is called in a thread, and an awaitable that it returns runs on the worker's event loop.
"""

import asyncio
import functools
import inspect
from collections.abc import Awaitable, Callable
from typing import Any

from raftsched.client.context import Context, current_context


def hides_coroutine(function: Callable[..., Any]) -> bool:
    return not inspect.iscoroutinefunction(function) and inspect.iscoroutinefunction(inspect.unwrap(function))


def awaiting(function: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a function that blocks its handler's thread until the awaitable from `function` is done."""

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        if not inspect.isawaitable(returned := function(*args, **kwargs)):
            return returned
        context = current_context()
        result, error = context.location[0].require_calls().wait(_outcome(context, returned))
        if error is not None:
            raise error
        return result

    return call


async def _outcome(context: Context, awaitable: Awaitable[Any]) -> tuple[Any, BaseException | None]:
    """Returns an error instead of raising it, because SystemExit in a task would stop the event loop."""
    task = asyncio.current_task()
    assert task is not None
    context.on_stop = functools.partial(task.get_loop().call_soon_threadsafe, task.cancel)
    if context.stop_reason is not None:
        task.cancel()
    try:
        return await awaitable, None
    except BaseException as error:  # noqa: BLE001 - the handler's thread raises it again
        return None, error
    finally:
        context.on_stop = None
