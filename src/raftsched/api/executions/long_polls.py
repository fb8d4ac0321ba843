"""Keeps the calls that wait for a change of the state, and wakes each with the keys that it must read again.

A *key* identifies one thing that a call awaits. The core thread only says which keys an entry may have changed. The
state alone decides whether a call returns.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Generic, TypeVar

from google.protobuf.duration_pb2 import Duration

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import ENDS_STREAMS, RESPONSE_MARGIN_S, CoreGate
from raftsched.inputs.validate import duration_ms
from raftsched.model.errors import NoQuorum, TooManyRequests
from raftsched.v1 import cluster_pb2

# The limits of one node, for each method.
MAX_WAITS = 10_000
MAX_AWAITED_IDS = 200_000
# The limits of one call. It starts over if its caller's grant has changed, and even then ends before the 60 s after
# which proxies commonly give up.
MAX_IDS = 1_000
MAX_TIMEOUT_MS = 25_000
# The interval of the one timer that checks the node's health for all waits.
CHECK_EVERY_S = 0.25

_ENDS_WAITS = ENDS_STREAMS | {cluster_pb2.NODE_HEALTH_NO_QUORUM: NoQuorum}

K = TypeVar("K", bound=Hashable)
R = TypeVar("R")


class Wait(Generic[K]):
    """One call."""

    def __init__(self, keys: Collection[K]) -> None:
        self.keys = keys
        # The keys to read again, once the store has committed `index`.
        self.stale: set[K] = set()
        self.index = 0
        self.woken = asyncio.Event()

    def wake(self, stale: Iterable[K], index: int) -> None:
        self.stale.update(stale)
        self.index = max(self.index, index)
        self.woken.set()


class LongPolls(ABC, Generic[K]):
    """The waiting calls of one method at one node. Only the event loop changes them.

    Invariant: the machine is watched, and `_timer` runs, exactly while there are waits.
    """

    def __init__(self, gate: CoreGate) -> None:
        self._gate, self._core = gate, gate.core
        self._waits: set[Wait[K]] = set()
        self._awaited_ids = 0
        # The core thread reads the keys, in single operations that the GIL makes atomic.
        self._by_key: dict[K, set[Wait[K]]] = {}
        # The waits whose end may come without a notice. The timer wakes them if the state has changed.
        self._polled: set[Wait[K]] = set()
        # The newest request for a commit, with its index. The waits that one entry wakes share it.
        self._commit: tuple[int, asyncio.Task[None]] | None = None

    @abstractmethod
    def _watch(self, *, is_on: bool) -> None:
        """Sets or clears the machine's watcher, which must call `_notify`."""

    def _notify(self, index: int, changed: Collection[K] | None) -> None:
        """Runs on the core thread. None stands for all keys."""
        if stale := set(self._by_key) if changed is None else self._by_key.keys() & changed:
            self._loop.call_soon_threadsafe(self._wake, stale, index)

    async def _poll(
        self, wait: Wait[K], deadline_s: float, read: Callable[[set[K], bool], R | None], *, stale: set[K]
    ) -> R:
        """Calls `read(stale, is_last)`, and again for the keys that change, until it returns a response.

        Register the wait first, and then pass a read barrier, which covers every entry from before the registration.
        """
        while (response := read(stale, asyncio.get_running_loop().time() >= deadline_s)) is None:
            stale = set()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline_s):
                    stale = await self._next_changes(wait)
        return response

    async def _next_changes(self, wait: Wait[K]) -> set[K]:
        """Waits until the wait is woken, and returns its stale keys once their changes are readable."""
        await wait.woken.wait()
        wait.woken.clear()
        if error := _ENDS_WAITS.get(self._core.health):
            raise error()
        stale, wait.stale = wait.stale, set()
        if self._core.machine.committed_index < wait.index:
            if self._commit is None or self._commit[0] < wait.index:
                self._commit = wait.index, asyncio.create_task(self._core.committed(wait.index))
            await asyncio.shield(self._commit[1])
        return stale

    @contextmanager
    def _registered(self, wait: Wait[K]) -> Iterator[None]:
        if len(self._waits) >= MAX_WAITS or self._awaited_ids + len(wait.keys) > MAX_AWAITED_IDS:
            message = f"A node serves at most {MAX_WAITS:,} waiting calls, with {MAX_AWAITED_IDS:,} ids in all."
            raise TooManyRequests(message, limit=str(MAX_WAITS))
        if not self._waits:
            self._loop = asyncio.get_running_loop()
            self._watch(is_on=True)
            self._check()
        self._waits.add(wait)
        self._awaited_ids += len(wait.keys)
        for key in wait.keys:
            self._by_key.setdefault(key, set()).add(wait)
        try:
            yield
        finally:
            for key in wait.keys:
                self._by_key[key].remove(wait)
                if not self._by_key[key]:
                    del self._by_key[key]
            self._awaited_ids -= len(wait.keys)
            self._polled.discard(wait)
            self._waits.remove(wait)
            if not self._waits:
                self._watch(is_on=False)
                self._timer.cancel()

    def _check(self) -> None:
        self._timer: asyncio.TimerHandle = self._loop.call_later(CHECK_EVERY_S, self._check)
        if self._core.health in _ENDS_WAITS:
            for wait in self._waits:
                wait.woken.set()
        index = self._core.machine.applied_index
        for wait in self._polled:
            if wait.index < index:
                wait.wake(wait.keys, index)

    def _wake(self, stale: Iterable[K], index: int) -> None:
        for key in stale:
            for wait in self._by_key.get(key, ()):
                wait.wake((key,), index)


def checked_wait_s(timeout: Duration, field: str, context: RpcContext) -> float:
    """Returns how long a long poll may wait. Raises InvalidField."""
    timeout_s = duration_ms(timeout, field, low_ms=0, high_ms=MAX_TIMEOUT_MS) / 1000
    left_s: float | None = context.time_remaining()
    return timeout_s if left_s is None else min(timeout_s, left_s - RESPONSE_MARGIN_S)


def deadline_s_of(timeout: Duration, field: str, context: RpcContext) -> float:
    """Returns the event loop's time until which a call may wait. Raises InvalidField."""
    return checked_wait_s(timeout, field, context) + asyncio.get_running_loop().time()
