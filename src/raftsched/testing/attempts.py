"""Calls a handler in the test's thread or event loop, and records the attempt's outcome for the test."""

import asyncio
import contextlib
import contextvars
import json
import sys
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from raftsched.client.context import Context
from raftsched.client.worker.handlers import Handler, Mode


class HandlerFailed(Exception):
    """An attempt has failed although its handler raised nothing: it timed out, or its result cannot be stored."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ran:
    """An attempt that a LocalCluster has run."""

    handler: str
    job_id: int
    execution_id: int
    # The attempt's number when the handler started.
    attempt: int
    scheduled_for: datetime
    # When the attempt ran, by the cluster's clock. For a retry, this is later than `scheduled_for`.
    time: datetime
    payload: bytes
    # The handler's result, as the cluster stores it.
    result: bytes
    # The reason why the attempt failed, with the handler's traceback; None if it did not fail.
    error: BaseException | None
    snoozed: bool
    queue: str = "default"
    # The first error of a step that the job's retry policy has kept from the handler; None if there is none.
    step_error: BaseException | None = None

    def json(self) -> Any:
        """Returns the result, decoded from JSON. Raises ValueError."""
        return json.loads(self.result)


async def in_other_thread(function: Callable[[], Any]) -> Any:
    """If asgiref is loaded, it chooses the thread, because Django keeps an asynchronous test's transaction there."""
    if asgiref := sys.modules.get("asgiref.sync"):
        return await asgiref.sync_to_async(function)()
    return await asyncio.to_thread(function)


class HandlerCall:
    """A pending call of a handler.

    The SDK's code that runs an attempt creates it on the node's event loop, in place of calling the handler, and awaits
    `outcome`. The test's thread makes the call with `make` or `amake`, using that attempt's context variables.
    """

    def __init__(self, handler: Handler, context: Context) -> None:
        self.context = context
        self.attempt = context.attempt
        self.is_async = handler.mode is Mode.ASYNC
        self.returned: object = None
        # The exception that the handler raised, or None. It starts as a cancellation, because a test that is
        # interrupted may never call the handler.
        self.error: BaseException | None = asyncio.CancelledError()
        # Cancels an asynchronous handler. Any thread may call it.
        self.cancel: Callable[[], object] = lambda: None
        self._function = handler.function
        self._variables = contextvars.copy_context()

    def make(self) -> None:
        """Calls a blocking handler in this thread."""
        try:
            self.returned, self.error = self._variables.run(self._function, self.context, self.context.payload), None
        except BaseException as error:  # noqa: BLE001 - the runner raises it again
            self.error = error

    async def amake(self) -> None:
        """Awaits an asynchronous handler on this event loop, or a blocking one in a thread."""
        if self.is_async:
            loop = asyncio.get_running_loop()
            task = loop.create_task(self._await_handler(), context=self._variables)
            self.cancel = lambda: loop.call_soon_threadsafe(task.cancel)
            if self.context.stop_reason is not None:
                task.cancel()
            try:
                await asyncio.wait([task])
            finally:
                self.cancel = lambda: None
                task.cancel()
        else:
            await in_other_thread(self.make)

    async def outcome(self, made: asyncio.Event) -> object:
        """Waits until `made` is set, then returns or raises as the handler did.

        A cancellation is forwarded to the handler.
        """
        while not made.is_set():
            with contextlib.suppress(asyncio.CancelledError):
                await made.wait()
            self.cancel()
        if self.error is not None:
            raise self.error
        return self.returned

    async def _await_handler(self) -> None:
        try:
            self.returned, self.error = await self._function(self.context, self.context.payload), None
        except BaseException as error:  # noqa: BLE001 - the runner raises it again
            self.error = error
        # The runner would wait for the handler's remaining steps, but this event loop stands still by then.
        if (family := self.context.family) is not None and self.context.stop_reason is None:
            await family.run.close(family.run.calls, self.error)
