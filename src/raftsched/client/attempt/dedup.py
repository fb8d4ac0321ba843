"""Deduplication keys, which let a handler that may run twice perform a side effect once (see `Context.dedup`).

The module also has the client through which handlers call the cluster.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from datetime import timedelta
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol, Self, TypeVar, cast

from raftsched.client.attempt.current import in_dedup
from raftsched.client.calls.key_calls import KeyCalls
from raftsched.client.messages.failure_reports import PlainFailure
from raftsched.client.messages.results import encode_result
from raftsched.client.outcomes import PermanentError, Snooze
from raftsched.client.types.values import KeyClaim

if TYPE_CHECKING:
    import grpc

    from raftsched.client.async_client import Client

T = TypeVar("T")
# A Client method bound to its arguments. It is picklable, so that a handler process can send it to the worker.
ClientCall = Callable[["Client"], Coroutine[Any, Any, T]]

# An execution that finds its key claimed is snoozed for this long, because the other attempt may finish soon.
_BUSY_DELAY = timedelta(seconds=5)
_TIMEOUT_S = 30.0
_END = object()


class KeyBusy(Snooze):
    """Another attempt has claimed the key, still holds its lease and has not completed the key.

    Unless the handler catches this exception, the execution is snoozed for five seconds, without a failure.
    """

    def __init__(self, key: str) -> None:
        self.key = key
        super().__init__(_BUSY_DELAY, f"another run has claimed the key {key!r}")


class Calls(Protocol):
    """The interface through which a handler's context calls the cluster."""

    async def ask(self, call: ClientCall[T]) -> T:
        """Makes the call with the worker's client, and returns its result."""

    def wait(self, call: Coroutine[Any, Any, T]) -> T:
        """Runs a coroutine that awaits only `ask`, and blocks until it returns."""


class HandlerCalls:
    """Makes the cluster calls of a worker's handlers.

    Create it on the worker's event loop; it connects on first use.
    """

    def __init__(
        self, addresses: Sequence[str], credentials: "grpc.ChannelCredentials | None", token: str | None = None
    ) -> None:
        self._addresses = addresses
        self._credentials = credentials
        self._token = token
        self._loop = asyncio.get_running_loop()
        self._client: Client | None = None

    async def ask(self, call: ClientCall[T]) -> T:
        if asyncio.get_running_loop() is not self._loop:
            # The caller is a handler in a thread that runs its own event loop.
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self.ask(call), self._loop))
        if self._client is None:
            # A program that only sends tasks imports this module too, and does not need the whole client.
            from raftsched.client.async_client import Client

            self._client = Client(
                self._addresses, timeout_s=_TIMEOUT_S, credentials=self._credentials, token=self._token
            )
        return await call(self._client)

    def wait(self, call: Coroutine[Any, Any, T]) -> T:
        """Blocks a handler's thread until the call returns.

        Raises RuntimeError on the event loop, which would deadlock.
        """
        try:
            running: asyncio.AbstractEventLoop | None = asyncio.get_running_loop()
        except RuntimeError:
            running = None
        if running is self._loop:
            call.close()
            raise RuntimeError(
                "a handler on the event loop cannot wait here: declare it async and use `async with`, or await"
            )
        return asyncio.run_coroutine_threadsafe(call, self._loop).result()

    async def close(self) -> None:
        if self._client is not None:
            await self._client.close()


class BlockingCalls:
    """Runs the SDK's coroutines in a handler's own thread. `ask` blocks instead of suspending, so they need no loop."""

    def __init__(self, calls: Calls) -> None:
        self._calls = calls

    def refuse_event_loop(self) -> None:
        if asyncio._get_running_loop() is not None:
            raise PermanentError("this call would block the event loop: await its twin with the prefix a, as in astep")

    async def ask(self, call: ClientCall[T]) -> T:
        self.refuse_event_loop()
        return self._calls.wait(self._calls.ask(call))

    def wait(self, call: Awaitable[T]) -> T:
        try:
            next(call.__await__())
        except StopIteration as returned:
            return cast(T, returned.value)
        raise RuntimeError("a blocking call must not suspend")

    def iterate(self, items: AsyncIterator[T]) -> Iterator[T]:
        while (item := self.wait(anext(items, _END))) is not _END:
            yield cast(T, item)


class Dedup:
    """A deduplication key that is claimed for the duration of a `with` or `async with` block. See `Context.dedup`."""

    def __init__(
        self,
        calls: Calls,
        *,
        key: str,
        namespace: str,
        execution_id: int,
        token: int,
        keep: timedelta | float | None,
        keep_while_unfinished: bool = False,
    ) -> None:
        self.key = key
        # True if an earlier attempt has completed the key. The work is then already done, and `result` holds its
        # result.
        self.done = False
        # Set this inside the `with` block to any value that a handler may return. Later attempts read it as bytes.
        self.result: Any = b""
        self._calls = calls
        self._namespace = namespace
        self._execution_id = execution_id
        self._token = token
        self._keep = keep
        self._keep_while_unfinished = keep_while_unfinished
        self._is_in_another = in_dedup.get()

    async def __aenter__(self) -> Self:
        return self._entered(await self._claim())

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        in_dedup.set(self._is_in_another)
        if error is None and not self.done:
            try:
                await self._complete()
            except asyncio.CancelledError:
                # The work is done, so the key is completed even if the handler is cancelled meanwhile. Otherwise the
                # next attempt would repeat the work. A second cancellation interrupts this.
                with contextlib.suppress(Exception):
                    await self._complete()
                raise

    def __enter__(self) -> Self:
        return self._entered(self._calls.wait(self._claim()))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        in_dedup.set(self._is_in_another)
        if error is None and not self.done:
            self._calls.wait(self._complete())

    def _entered(self, claim: KeyClaim) -> Self:
        if claim.completed:
            self.done, self.result = True, claim.result
        elif not claim.claimed:
            raise KeyBusy(self.key)
        else:
            in_dedup.set(True)
        return self

    async def _claim(self) -> KeyClaim:
        claim = partial(
            KeyCalls.claim_key,
            key=self.key,
            namespace=self._namespace,
            execution_id=self._execution_id,
            token=self._token,
            keep=self._keep,
            keep_while_unfinished=self._keep_while_unfinished,
        )
        return await self._calls.ask(claim)

    async def _complete(self) -> None:
        """Completes the key, even if the result cannot be stored, because the work must not be repeated."""
        refused: PlainFailure | None = None
        try:
            result = encode_result(self.result, "the block's result is")
        except PlainFailure as failure:
            result, refused = b"", failure
        await self._calls.ask(
            partial(KeyCalls.complete_key, key=self.key, namespace=self._namespace, token=self._token, result=result)
        )
        if refused is not None:
            raise PlainFailure(f"{refused}; the key {self.key!r} is completed without it", permanent=True)
