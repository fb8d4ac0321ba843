"""Values that are created on first use, without a lock that a fork could leave locked."""

import asyncio
import threading
from collections.abc import Callable
from typing import Any, Generic, TypeVar

T = TypeVar("T")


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
