"""The blocking client, for scripts: the asyncio client's methods, run on an event loop in a thread of its own."""

import asyncio
import functools
import inspect
import os
import threading
import types
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Sequence
from concurrent.futures import CancelledError
from types import TracebackType
from typing import Any, Concatenate, ParamSpec, Self, TypeVar, get_args

import grpc

from raftsched.client.channels import refuse_after_fork
from raftsched.client.create_calls import ManyCreated, batches
from raftsched.client.errors import ClientClosed, RaftschedError
from raftsched.client.jobs import Client
from raftsched.client.values import JobSpec

P = ParamSpec("P")
T = TypeVar("T")


class _PageByPage(Client):
    """What its methods list comes in lists, one a page, since a hand-over from the loop's thread costs some 50 µs.

    Never more than what is asked for: the next match may be millions of jobs away, or fail to come.
    """

    def _pages(self, method: Any, request: Any, linearizable: bool, items: Any, value: Any) -> AsyncIterator[Any]:
        return super()._pages(
            method, request, linearizable, lambda page: [items(page)], lambda found: [value(item) for item in found]
        )


def _blocking(
    method: Callable[Concatenate[Client, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate["SyncClient", P], T]:
    @functools.wraps(method)
    def call(self: "SyncClient", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._run(method(self._client, *args, **kwargs))

    return call


def _blocking_for_many(
    method: Callable[Concatenate[Client, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate["SyncClient", P], T]:
    """As _blocking, for what takes several items: they may come from this very client, so that the loop's thread would
    wait for itself if it fetched them."""

    @functools.wraps(method)
    def call(self: "SyncClient", /, *args: P.args, **kwargs: P.kwargs) -> T:
        fetched: Any = [_fetched(value) for value in args]
        named: Any = {name: _fetched(value) for name, value in kwargs.items()}
        return self._run(method(self._client, *fetched, **named))

    return call


def _fetched(value: Any) -> Any:
    return [*value] if isinstance(value, Iterable) and not isinstance(value, str) else value


def _iterating(
    method: Callable[Concatenate[Client, P], AsyncIterator[T]],
) -> Callable[Concatenate["SyncClient", P], Iterator[T]]:
    @functools.wraps(method)
    def call(self: "SyncClient", /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        pages: Any = method(self._client, *args, **kwargs)
        while (page := self._run(_next(pages))) is not None:
            yield from page

    # As help() and editors tell it.
    signature = inspect.signature(method)
    returned = types.GenericAlias(Iterator, get_args(signature.return_annotation))
    call.__annotations__ = {**method.__annotations__, "return": returned}
    call.__signature__ = signature.replace(return_annotation=returned)  # type: ignore[attr-defined]
    return call


async def _next(pages: AsyncIterator[list[T]]) -> list[T] | None:
    return await anext(pages, None)


# Other threads do not go along with a fork, but the locks that they held then do.
_clients: "weakref.WeakSet[SyncClient]" = weakref.WeakSet()


def _renew_locks() -> None:
    for client in _clients:
        client._lock = threading.Lock()


os.register_at_fork(after_in_child=_renew_locks)


class SyncClient:
    """The blocking face of Client: same arguments, same answers, same errors. Safe to share between threads.

    Use it as a context manager, or close it. One that was made before a fork works after it in both processes, unless
    it, or any other client or worker, was connected then: calls raise ForkedWhileOpen in the new process.
    """

    def __init__(
        self,
        addresses: Sequence[str] | None = None,
        namespace: str = "default",
        *,
        timeout_s: float = 30.0,
        credentials: grpc.ChannelCredentials | None = None,
    ) -> None:
        # Made here so that bad arguments raise before there is a thread; its channels open on the loop, at first use.
        self._client = _PageByPage(addresses, namespace, timeout_s=timeout_s, credentials=credentials)
        self._lock = threading.Lock()
        _clients.add(self)
        self._closed = False
        self._start()

    create = _blocking(Client.create)
    create_spec = _blocking(Client.create_spec)
    next_ticks = _blocking(Client.next_ticks)
    get = _blocking(Client.get)
    get_by_name = _blocking(Client.get_by_name)
    list = _iterating(Client.list)
    cancel = _blocking(Client.cancel)
    pause = _blocking(Client.pause)
    resume = _blocking(Client.resume)
    trigger = _blocking(Client.trigger)
    update = _blocking(Client.update)
    delete = _blocking(Client.delete)
    reschedule = _blocking(Client.reschedule)
    get_execution = _blocking(Client.get_execution)
    cancel_execution = _blocking(Client.cancel_execution)
    executions = _iterating(Client.executions)
    skipped = _iterating(Client.skipped)
    occurrences = _iterating(Client.occurrences)
    dead_letters = _iterating(Client.dead_letters)
    replay = _blocking_for_many(Client.replay)
    discard = _blocking_for_many(Client.discard)
    claim_key = _blocking(Client.claim_key)
    complete_key = _blocking(Client.complete_key)
    preview_backfill = _blocking(Client.preview_backfill)
    create_backfill = _blocking(Client.create_backfill)
    get_backfill = _blocking(Client.get_backfill)
    backfills = _iterating(Client.backfills)
    cancel_backfill = _blocking(Client.cancel_backfill)
    put_limit = _blocking(Client.put_limit)
    limits = _iterating(Client.limits)
    delete_limit = _blocking(Client.delete_limit)
    create_workflow = _blocking_for_many(Client.create_workflow)
    workflow = _iterating(Client.workflow)
    get_result = _blocking(Client.get_result)
    wait_result = _blocking(Client.wait_result)
    put_calendar = _blocking(Client.put_calendar)
    get_calendar = _blocking(Client.get_calendar)
    calendars = _iterating(Client.calendars)
    delete_calendar = _blocking(Client.delete_calendar)
    status = _blocking(Client.status)
    add_node = _blocking(Client.add_node)
    remove_node = _blocking(Client.remove_node)
    transfer_leadership = _blocking(Client.transfer_leadership)

    def create_many(self, specs: Iterable[JobSpec], *, request_id: str | None = None) -> Sequence[int]:
        """Works like Client.create_many. `specs` is read in the calling thread, so it may use this client."""
        with ManyCreated(self._client, request_id) as created:
            for batch in batches(specs, self.namespace):
                self._run(created.add(batch))
        return created.ids

    @property
    def addresses(self) -> tuple[str, ...]:
        """The nodes that this client knows."""
        return self._client.addresses

    @property
    def namespace(self) -> str:
        return self._client.namespace

    def close(self) -> None:
        """Closes the connections and ends the thread; harmless when repeated."""
        with self._lock:
            if self._closed:
                return
            self._closed = True
        if not self._thread.is_alive():
            # After a fork: what there is to close is the other process's.
            return
        asyncio.run_coroutine_threadsafe(self._client.close(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _start(self) -> None:
        self._loop = asyncio.new_event_loop()
        # A daemon: a script that forgets to close its client must still be able to end.
        self._thread = threading.Thread(target=_serve, args=(self._loop,), name="raftsched-client", daemon=True)
        self._thread.start()
        # Nothing that the thread holds refers to this object: a service that makes one for each request and forgets to
        # close them would run out of threads and files.
        weakref.finalize(self, _abandon, self._client, self._loop, self._thread).atexit = False

    def _check_usable(self) -> None:
        if self._closed:
            raise ClientClosed
        if not self._thread.is_alive():
            # No thread goes along with a fork.
            refuse_after_fork()
            self._start()

    def _run(self, call: Coroutine[Any, Any, T]) -> T:
        with self._lock:
            try:
                self._check_usable()
            except RaftschedError:
                call.close()
                raise
            future = asyncio.run_coroutine_threadsafe(call, self._loop)
        try:
            return future.result()
        except CancelledError:
            # Nobody but close() cancels it, such as while it waits to ask the nodes again.
            raise ClientClosed from None
        except BaseException:
            # Ctrl-C while waiting, above all: the call must not go on without anyone who waits for it.
            future.cancel()
            raise


def _serve(loop: asyncio.AbstractEventLoop) -> None:
    """The thread of a client."""
    asyncio.set_event_loop(loop)
    try:
        loop.run_forever()
        left = asyncio.all_tasks(loop)
        for task in left:
            task.cancel()
        loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))
        loop.run_until_complete(loop.shutdown_asyncgens())
    finally:
        loop.close()


def _abandon(client: Client, loop: asyncio.AbstractEventLoop, thread: threading.Thread) -> None:
    """Closes a client that nobody refers to any more, without waiting: this may run in any thread."""

    async def end() -> None:
        await client.close()
        loop.stop()

    if thread.is_alive():
        asyncio.run_coroutine_threadsafe(end(), loop)
