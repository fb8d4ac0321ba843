"""The ways in which the client's coroutines wait, on an event loop or by blocking the calling thread.

The client's methods are coroutines, so that retries and failover are written once. `run` executes such a coroutine
without an event loop: the functions of this module then block instead of suspending, and the coroutine finishes in a
single step. Code that `run` may execute must therefore wait only through this module, and not through asyncio.
"""

import asyncio
import contextlib
import math
import threading
import time
import traceback
from collections.abc import AsyncIterator, Awaitable, Coroutine, Iterator
from contextvars import ContextVar
from types import BuiltinFunctionType
from typing import Any, TypeVar

from raftsched.common import system

T = TypeVar("T")

# Inside `run`, the earliest deadline of the enclosing `timeout` blocks, or infinity. None on an event loop.
_deadline_s: ContextVar[float | None] = ContextVar("raftsched_blocking_deadline_s", default=None)
# A timer cannot be infinite.
_LONGEST_TIMER_S = 3_600.0
_LOCK_POLL_S = 0.01
# The packages whose code raises the client's own timeouts and network errors.
_OWN_PACKAGES = ("raftsched", "asyncio", "socket", "ssl", "gevent", "eventlet")


class _Expired(BaseException):
    """Unwinds a blocking coroutine to its `timeout` block, as CancelledError does on an event loop."""


class _Interrupted(BaseException):
    """Carries the application's exception from a wait to `run`, past the client's own handling of errors."""


# Returns the monotonic time. Unlike `time.monotonic`, it keeps running while a test freezes the time.
now_s = system.unfrozen_s


def is_active() -> bool:
    """Whether the calling coroutine is executed by `run`."""
    return _deadline_s.get() is not None


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Executes the coroutine in the calling thread, and returns its result."""
    token = _deadline_s.set(math.inf)
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    except _Interrupted as interruption:
        (error,) = interruption.args
    else:
        coroutine.close()
        error = RuntimeError(f"{coroutine!r} waited through asyncio, which a blocking call cannot do")
    finally:
        _deadline_s.reset(token)
    raise error


@contextlib.contextmanager
def interruptible(*kinds: type[Exception]) -> Iterator[None]:
    """Wraps a system call that blocks inside `run`, and during which the application's signal handlers may run.

    An exception of one of the `kinds` is taken to come from a signal handler, and `run` raises it unchanged. The
    TimeoutError of a SIGALRM handler would otherwise be mistaken for a node's timeout, and be retried. A signal
    handler's own calls do not count as being inside `run`.
    """
    token = _deadline_s.set(None)
    try:
        yield
    except kinds as error:
        raise _Interrupted(error) from None
    finally:
        _deadline_s.reset(token)


def reraise_if_from_application(error: OSError) -> None:
    """Must begin each `except` block of a send that would catch the TimeoutError of a signal handler.

    Such a handler may run between any two instructions. Its exception is recognized by the frame that raised it.
    """
    if error.errno is None or isinstance(error, TimeoutError | InterruptedError):
        *_, (frame, _) = traceback.walk_tb(error.__traceback__)
        if frame.f_globals.get("__name__", "").partition(".")[0] not in _OWN_PACKAGES:
            raise error


def acquire(lock: threading.Lock, timeout_s: float) -> None:
    """Inside `run`, tries to acquire the lock for up to `timeout_s`. It may also return early."""
    timeout_s = min(timeout_s, system.LONGEST_WAIT_S, _time_left_s(_deadline_s.get() or math.inf))
    with interruptible(Exception):
        if type(lock).__module__ == "_thread" and not isinstance(time.sleep, BuiltinFunctionType):
            # After `monkey.patch_all(thread=False)`, a lock would also block the greenlet that is to release it.
            time.sleep(min(timeout_s, _LOCK_POLL_S))
        else:
            lock.acquire(timeout=timeout_s)


async def on_loop(awaitable: Awaitable[T]) -> T:
    """Awaits without blocking, even in a task that copied its context variables from inside `run`."""
    token = _deadline_s.set(None)
    try:
        return await awaitable
    finally:
        _deadline_s.reset(token)


async def sleep(duration_s: float) -> None:
    if (deadline_s := _deadline_s.get()) is None:
        await asyncio.sleep(duration_s)
    elif duration_s > 0:
        with interruptible(Exception):
            time.sleep(min(duration_s, _time_left_s(deadline_s)))  # noqa: ASYNC251
        _time_left_s(deadline_s)


async def until_ready(descriptor: int, timeout_s: float, *, to_write: bool = False) -> None:
    """Waits until the socket can be read or written, or `timeout_s` has passed. It may also return early."""
    if (deadline_s := _deadline_s.get()) is not None:
        with interruptible(Exception):
            system.wait_for_socket(descriptor, min(timeout_s, _time_left_s(deadline_s)), to_write)
        return
    ready = asyncio.Event()
    end_watch = system.watch_socket(descriptor, to_write, ready.set)
    timer = asyncio.get_running_loop().call_later(min(timeout_s, _LONGEST_TIMER_S), ready.set)
    try:
        await ready.wait()
    finally:
        timer.cancel()
        end_watch()


@contextlib.asynccontextmanager
async def timeout(duration_s: float) -> AsyncIterator[None]:
    """Raises TimeoutError if the block is still waiting after `duration_s`, which may be infinite."""
    if (outer_s := _deadline_s.get()) is None:
        async with asyncio.timeout(None if duration_s == math.inf else duration_s):
            yield
        return
    own_s = now_s() + duration_s
    token = _deadline_s.set(min(own_s, outer_s))
    try:
        yield
    except _Expired:
        if outer_s < own_s:
            raise
        raise TimeoutError from None
    finally:
        _deadline_s.reset(token)


def _time_left_s(deadline_s: float) -> float:
    if (left_s := deadline_s - now_s()) <= 0:
        raise _Expired
    return left_s
