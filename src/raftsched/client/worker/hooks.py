"""Lifecycle hooks: the application's functions that run when a worker starts and stops."""

import asyncio
import contextlib
import inspect
import logging
import reprlib
from collections.abc import AsyncIterator, Callable

from raftsched.client.errors import InvalidField
from raftsched.common.annotations import signature_of

logger = logging.getLogger(__name__)

Hook = Callable[[], object]


class Hooks:
    """A worker's start and stop hooks. A plain function runs in a thread, and an `async def` on the event loop.

    `App.on_start` and `App.on_stop` append to `start` and `stop`, which are in order of registration.
    """

    def __init__(self) -> None:
        self.start: list[Hook] = []
        self.stop: list[Hook] = []

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Runs the start hooks on entry, and the stop hooks in reverse order on exit.

        An error in a start hook propagates, and no stop hook runs. An error in a stop hook is only logged.
        """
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
    """Returns the hook. Raises InvalidField if it is a generator or cannot be called without arguments."""
    if inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook):
        raise InvalidField("a hook must not be a generator: its body would never run", field="hook")
    try:
        signature_of(hook, follow_wrapped=False).bind()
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
