"""The application's functions that run when a worker starts and stops."""

import asyncio
import contextlib
import inspect
import logging
import reprlib
from collections.abc import AsyncIterator, Callable

from raftsched.client.errors import InvalidField

logger = logging.getLogger(__name__)

Hook = Callable[[], object]


class Hooks:
    """A plain hook runs in a thread, and an `async def` on the worker's event loop."""

    def __init__(self) -> None:
        self.start: list[Hook] = []
        self.stop: list[Hook] = []

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Raises the error of a start hook. Once all have returned, every stop hook runs, the last one first."""
        for hook in self.start:
            await _call(hook)
        try:
            yield
        finally:
            for hook in reversed(self.stop):
                try:
                    await _call(hook)
                except Exception:
                    logger.exception("a stop hook failed")


def checked_hook(hook: Hook) -> Hook:
    """Raises InvalidField."""
    if inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook):
        raise InvalidField("a hook must not be a generator: nobody would run it", field="hook")
    try:
        inspect.signature(hook, follow_wrapped=False).bind()
    except TypeError:
        raise InvalidField(f"a hook is a function without arguments, not {reprlib.repr(hook)}", field="hook") from None
    except ValueError:
        # Some functions written in C have no signature.
        pass
    return hook


async def _call(hook: Hook) -> None:
    returned = hook() if inspect.iscoroutinefunction(hook) else await asyncio.to_thread(hook)
    if inspect.isawaitable(returned):
        await returned
