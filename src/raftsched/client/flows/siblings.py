"""Lets no step overtake a compensation (rule J19).

A *sibling* is a step that was in progress when a concurrent step's error reached the handler. The handler's next call
may be a compensation, so it waits for the siblings.
"""

import asyncio
from concurrent.futures import Future
from typing import Any
from weakref import WeakSet

from raftsched.client.attempt.dedup import Calls
from raftsched.client.flows.awaiters import gathers_of, is_left_by_gather
from raftsched.client.flows.branches import Branches, current_task, is_called_by_worker
from raftsched.client.flows.operations import Operation, Operations
from raftsched.client.flows.ordering import let_react


class Siblings:
    """The siblings of one run. The lock of its operations guards the fields."""

    def __init__(self, operations: Operations) -> None:
        self._operations = operations
        self._branches = Branches()
        # Whether a concurrent step has raised its error since the handler's own latest call.
        self.has_new_error = False
        # The number of calls that wait for the siblings.
        self.held = 0
        # The `gather`s around the failed steps, and those among them that the handler has since gone on from.
        self._gathers: WeakSet[asyncio.Future[Any]] = WeakSet()
        self._passed: WeakSet[asyncio.Future[Any]] = WeakSet()

    def mark(self, failed: Operation) -> None:
        """Call when this step's error reaches the handler."""
        if not failed.is_concurrent:
            return
        is_own = is_called_by_worker()
        with self._operations.lock:
            for one in self._operations.running:
                if one.kind == "step" and one is not failed:
                    one.is_sibling, one.is_left_behind = True, one.is_left_behind or is_own
            self.has_new_error = True
            self._gathers.update(gathers_of(failed.task))
            self._branches.note_error()

    def is_caller_too_late(self) -> bool:
        """Whether the caller is a branch of a `gather` that has raised a step's error, and the handler has gone on."""
        return bool(self._passed) and not self._passed.isdisjoint(gathers_of(current_task()))

    async def end(self, calls: Calls) -> None:
        """Precedes a new call while `has_new_error`.

        The siblings give up only if the handler has left them behind, since one that takes outcomes one by one still
        wants the others, and a branch's call is more often unrelated to them.
        """
        operations = self._operations
        if self._branches.has_caller() or is_left_by_gather(current_task()):
            await self._wait(calls)
            return
        with operations.lock:
            for one in filter(_is_awaited, operations.running):
                one.gives_up = one.gives_up or one.is_left_behind or is_left_by_gather(one.task)
        # A task that a `gather` has left behind goes on to its next steps, and the call must follow those too. They
        # keep their tries, because they may be that task's own compensation.
        while True:
            ended = operations.ended
            await let_react(calls)
            if ended != operations.ended:
                # That step's task has had less than the whole time to come to its next call.
                continue
            with operations.lock:
                for one in operations.running:
                    one.is_sibling |= one.kind == "step" and is_left_by_gather(one.task)
            if operations.find(_is_awaited):
                await self._wait(calls)
            elif (waiters := self._left_behind_entry()) is not None:
                waiters.append(entered := Future[None]())
                await asyncio.wrap_future(entered)
            else:
                self.has_new_error = False
                self._passed.update(one for one in self._gathers if one.done())
                return

    async def _wait(self, calls: Calls) -> None:
        with self._operations.lock:
            self.held += 1
        try:
            await self._operations.wait_for(calls, _is_awaited)
        finally:
            with self._operations.lock:
                self.held -= 1

    def _left_behind_entry(self) -> list[Future[None]] | None:
        loop = asyncio._get_running_loop()
        for caller, waiters in self._operations.entries.copy().items():
            if isinstance(caller, asyncio.Task) and caller.get_loop() is loop and is_left_by_gather(caller):
                return waiters
        return None


def _is_awaited(operation: Operation) -> bool:
    return operation.is_sibling and operation.can_end
