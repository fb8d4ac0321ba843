"""Finds a handler's `asyncio.timeout` or `asyncio.wait_for` around the current call. A suspension would drop its timer.

asyncio does not list a task's timeouts. But the object of an `async with` block is among the references of the
suspended coroutine, which the garbage collector reports. A timeout is found in the caller's task, and in the tasks
that await it (awaiters.py). One around `asyncio.wait` or `as_completed` is not.
"""

import asyncio
import gc
from collections.abc import Iterable
from types import BuiltinMethodType, MethodType
from typing import Any

from raftsched.client.attempt.dedup import BlockingCalls, Calls
from raftsched.client.flows.awaiters import chain_of, coroutines_of
from raftsched.client.flows.journal import Identity
from raftsched.client.flows.run import Run
from raftsched.client.outcomes import PermanentError

# The packages that call a handler. A timeout outside of their frames, such as a middleware's, is meant for one run.
_CALLERS = ("raftsched.client.worker.", "raftsched.client.tasks.", "raftsched.django.", "raftsched.testing.")


async def refuse_suspension(run: Run, calls: Calls, wait: Identity) -> None:
    """Ends the run if the wait, which is about to suspend it, is inside a timeout."""
    if await is_in_timeout(calls):
        text = (
            f"The asyncio timeout around {wait} would never fire, because a wait ends the handler's run. Remove it, and"
            " limit a wait with its own argument, as in ctx.await_(..., timeout=3600)."
        )
        run.end(PermanentError(text))


async def is_in_timeout(calls: Calls) -> bool:
    if isinstance(calls, BlockingCalls) or (task := asyncio.current_task()) is None:
        return False
    return await is_any_in_timeout(calls, [task])


async def is_any_in_timeout(calls: Calls, tasks: Iterable[asyncio.Task[Any] | None]) -> bool:
    async def look() -> bool:
        return any(map(_has_timeout, tasks))

    # A running coroutine does not report its references, so another task looks.
    return await (look() if isinstance(calls, BlockingCalls) else asyncio.create_task(look()))


def _has_timeout(task: asyncio.Future[Any] | None) -> bool:
    for awaiter in chain_of(task):
        for coroutine in reversed([*coroutines_of(awaiter)]):
            frame = coroutine.cr_frame
            if frame is not None and frame.f_globals.get("__name__", "").startswith(_CALLERS):
                return False
            if frame is not None and frame.f_code is asyncio.wait_for.__code__:
                if frame.f_locals["timeout"] is not None:
                    return True
            elif any(map(_is_ticking, _referents(coroutine))):
                return True
    return False


def _is_ticking(one: object) -> bool:
    """A variable may still refer to a timeout whose block has ended. Only the `repr` shows that."""
    return isinstance(one, asyncio.Timeout) and one.when() is not None and "[active]" in repr(one)


def _referents(owner: object) -> list[object]:
    """Returns what the object refers to, with each bound method replaced by its object."""
    return [one.__self__ if type(one) in (MethodType, BuiltinMethodType) else one for one in gc.get_referents(owner)]
