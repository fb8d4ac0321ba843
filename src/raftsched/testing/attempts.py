"""One attempt: the call of its handler on the test's side, and the record that the test gets of it."""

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
    """An attempt has failed although its handler raised nothing: it timed out, or its result cannot be kept."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ran:
    """An attempt that a LocalCluster has run."""

    handler: str
    job_id: int
    execution_id: int
    attempt: int
    scheduled_for: datetime
    # By the cluster's clock. A retry runs later than it was scheduled for.
    time: datetime
    payload: bytes
    # The handler's result, as the cluster keeps it.
    result: bytes
    # The reason why the attempt failed, with the handler's traceback; None if it did not fail.
    error: BaseException | None
    snoozed: bool

    def json(self) -> Any:
        """The result, decoded from JSON. Raises ValueError."""
        return json.loads(self.result)


class HandlerCall:
    """A call that the worker's runner has begun, and that the test makes in its place, with its context variables."""

    def __init__(self, handler: Handler, context: Context) -> None:
        self.context = context
        self.is_async = handler.mode is Mode.ASYNC
        self.returned: object = None
        # A test that is interrupted may never make the call.
        self.error: BaseException | None = asyncio.CancelledError()
        # Cancels an asynchronous handler. Any thread.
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
        elif asgiref := sys.modules.get("asgiref.sync"):
            # Django keeps the transaction of an asynchronous test in the thread that asgiref chooses.
            await asgiref.sync_to_async(self.make)()
        else:
            await asyncio.to_thread(self.make)

    async def outcome(self, made: asyncio.Event) -> object:
        """Returns or raises as the handler did, on the runner's side, once the call is `made`."""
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
