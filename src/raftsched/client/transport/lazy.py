"""Values that are created on first use, without a lock that a fork could leave locked."""

import asyncio
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Generic, TypeVar

T = TypeVar("T")

# By process id, the lock that is held during a fork and in `delaying_forks`. A child thus starts with a new lock, even
# under uWSGI, which runs no fork hooks.
_fork_locks: dict[int, "threading.RLock"] = {}
# The wait for that lock is bounded, because its holder may need a module that the waiting thread is importing.
_FORK_LOCK_TIMEOUT_S = 10.0


def _acquire_fork_lock() -> None:
    _fork_locks.setdefault(os.getpid(), threading.RLock()).acquire(timeout=_FORK_LOCK_TIMEOUT_S)


def _release_fork_lock() -> None:
    # This thread does not hold the lock if its wait has timed out, or if it has forked since.
    with suppress(KeyError, RuntimeError):
        _fork_locks[os.getpid()].release()


os.register_at_fork(before=_acquire_fork_lock, after_in_parent=_release_fork_lock, after_in_child=_fork_locks.clear)


@contextmanager
def delaying_forks() -> Iterator[None]:
    """Makes a fork in another thread wait for the end of a block that imports modules.

    A child that is forked during an import inherits the module's lock, and hangs when it imports that module itself.
    """
    _acquire_fork_lock()
    try:
        yield
    finally:
        _release_fork_lock()


class LoopLocal(threading.local, Generic[T]):
    """One value for each thread's running event loop. It is replaced when the thread runs another loop."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._loop: asyncio.AbstractEventLoop | None = None

    def get(self) -> T:
        if self._loop is not (loop := asyncio.get_running_loop()):
            self._loop, self._value = loop, self._create()
        return self._value


class LazyAttribute(Generic[T]):
    """Like `functools.cached_property`, which before Python 3.12 has one lock for all instances of a class.

    Threads that race may each compute a value, but all get the one that was stored first.
    """

    def __init__(self, compute: Callable[[Any], T]) -> None:
        self._compute = compute

    def __get__(self, instance: object, _owner: type | None = None) -> T:
        if instance is None:
            raise AttributeError(f"{self._compute.__name__} is an attribute of instances")
        value: T = vars(instance).setdefault(self._compute.__name__, self._compute(instance))
        return value
