"""Lets all callers that wait for results share a few WaitForResults calls.

A call cannot take further ids once it has begun, and the number of long calls is limited, so that connections and
streams remain for other requests. Waiters that find no room share one short call after another, until a long call ends
and its successor takes them in. There is no thread or task: one of each call's waiters makes the call for all.
"""

import asyncio
import math
import os
import threading
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

from raftsched.client.errors import RaftschedError
from raftsched.client.transport import blocking
from raftsched.v1.execution_pb2 import AwaitedResult, WaitForResultsRequest, WaitForResultsResponse

# A long call waits as long as its newest waiter has waited already, within these bounds. A node that hangs thus delays
# a result only in proportion, and long waits cause few calls.
MIN_LONG_S, MAX_LONG_S = 2.0, 20.0
_SHORT_S = 0.05
# Each result makes the other ids of its call travel again, so calls have few ids, unless that would take many calls.
_USUAL_IDS, _MAX_IDS = 64, 1_000
_FULL_CALLS, _SPARE_CALLS = 16, 4
# How long waiters poll instead, after an error.
_AFTER_ERROR_S = 1.0

Send = Callable[[WaitForResultsRequest], Awaitable[WaitForResultsResponse]]
# (job id, 0) or (0, execution id)
Key = tuple[int, int]
# A waiter calls it whenever it wakes. It returns the time of the next call that it wants, and must not block.
OnWake = Callable[[], float]


def never() -> float:
    return math.inf


class _Call(NamedTuple):
    # The first waiter makes the call.
    waiters: Sequence["_Waiter"]
    is_short: bool


class _Waiter:
    def __init__(self, key: Key) -> None:
        self.key, self.began_s = key, blocking.now_s()
        self.call: _Call | None = None
        self.outcome: AwaitedResult | None = None
        self.is_done = False
        # Set when the waiter is done, or has a call to make.
        self.woken = threading.Event() if blocking.is_active() else asyncio.Event()

    @property
    def own_call(self) -> _Call | None:
        return call if (call := self.call) and call.waiters[0] is self else None

    async def sleep(self, timeout_s: float) -> None:
        if isinstance(self.woken, threading.Event):
            with blocking.interruptible(Exception):
                self.woken.wait(timeout_s)
        else:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self.woken.wait()
        self.woken.clear()


def current_scope() -> object:
    """Identifies the callers that can share calls: the threads of one process, or the tasks of one event loop."""
    return os.getpid() if blocking.is_active() else asyncio.get_running_loop()


class LongPolls:
    """The waiters of one client in one scope. Invariant: each that is not done is either in `_idle` or in one call."""

    def __init__(self) -> None:
        self.scope = current_scope()
        # Guards the fields below and those of the waiters. Nothing waits while it holds the lock.
        self._lock = threading.Lock()
        self._idle: dict[_Waiter, None] = {}
        self._calls: list[_Call] = []
        # The threads or tasks that are in `wait`.
        self._callers: set[object] = set()
        self._usable_from_s = 0.0

    @property
    def is_usable(self) -> bool:
        """Whether the caller may use `wait`, or has to poll.

        A signal handler, or a greenlet without patched threading, may find its own thread waiting already. If it
        blocked, it would block the call that it depends on.
        """
        return blocking.now_s() >= self._usable_from_s and _caller() not in self._callers

    async def wait(self, send: Send, key: Key, deadline_s: float, on_wake: OnWake = never) -> AwaitedResult | None:
        """Returns the node's next report on the key. Returns None at the deadline, and after any error."""
        waiter, caller = _Waiter(key), _caller()
        try:
            self._callers.add(caller)
            with self._lock:
                self._idle[waiter] = None
                self._assign_calls()
            while not waiter.is_done and (left_s := deadline_s - blocking.now_s()) > 0:
                wake_in_s = max(0.0, on_wake() - blocking.now_s())
                if call := waiter.own_call:
                    await self._make(send, call, left_s)
                else:
                    await waiter.sleep(min(left_s, wake_in_s, MAX_LONG_S))
            return waiter.outcome
        finally:
            with self._lock:
                waiter.is_done = True
                self._idle.pop(waiter, None)
                if call := waiter.own_call:
                    self._end(call)
            self._callers.discard(caller)

    async def _make(self, send: Send, call: _Call, left_s: float) -> None:
        request = WaitForResultsRequest(
            job_ids={one.key[0] for one in call.waiters} - {0}, execution_ids={one.key[1] for one in call.waiters} - {0}
        )
        age_s = blocking.now_s() - max(one.began_s for one in call.waiters)
        timeout_s = _SHORT_S if call.is_short else min(max(age_s, MIN_LONG_S), MAX_LONG_S)
        request.timeout.FromMilliseconds(int(min(timeout_s, left_s + 0.001) * 1000))
        found: dict[Key, AwaitedResult | None]
        try:
            found = {(one.job_id, 0 if one.job_id else one.execution_id): one for one in (await send(request)).outcomes}
        except RaftschedError:
            # Each waiter's next poll fails over to another node, or raises the error that concerns that waiter.
            self._usable_from_s = blocking.now_s() + _AFTER_ERROR_S
            found = dict.fromkeys(one.key for one in call.waiters)
        with self._lock:
            for waiter in call.waiters:
                if waiter.key in found:
                    waiter.outcome, waiter.is_done = found[waiter.key], True
                    waiter.woken.set()
            self._end(call)

    def _end(self, call: _Call) -> None:
        self._calls.remove(call)
        for waiter in call.waiters:
            waiter.call = None
            if not waiter.is_done:
                self._idle[waiter] = None
        self._assign_calls()

    def _assign_calls(self) -> None:
        size = min(max(len(self._callers) // _FULL_CALLS, _USUAL_IDS), _MAX_IDS)
        # No call begins during a short one, whose waiters would otherwise never get into a long call.
        while self._idle and not any(call.is_short for call in self._calls):
            is_short = len(self._calls) >= _SPARE_CALLS + len(self._callers) // size
            self._calls.append(call := _Call([*islice(self._idle, _MAX_IDS if is_short else size)], is_short))
            for waiter in call.waiters:
                waiter.call = call
                del self._idle[waiter]
            call.waiters[0].woken.set()


def _caller() -> object:
    return threading.get_ident() if blocking.is_active() else asyncio.current_task()
