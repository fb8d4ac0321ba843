"""`SyncClient`, the blocking client. It runs the methods of the asyncio `Client` on an event loop in another thread."""

import functools
import inspect
import math
import sys
import threading
import types
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Sequence
from datetime import timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Self, TypeVar, get_args

from raftsched.client.async_client import Client
from raftsched.client.calls.create_calls import BatchSender
from raftsched.client.calls.part import Page
from raftsched.client.calls.waiting import timeout_seconds
from raftsched.client.errors import ClientClosed, RaftschedError
from raftsched.client.transport.host import check_host, disconnect_at_forks, forget_client
from raftsched.client.transport.loop_thread import Call, LoopThread
from raftsched.client.types.values import Job, JobSpec, Triggered
from raftsched.common import system

if TYPE_CHECKING:
    import grpc

P = ParamSpec("P")
T = TypeVar("T")


class PageByPage(Client):
    """A Client whose listings yield whole pages instead of items.

    Each handoff from the event loop's thread to the caller costs about 50 µs, which is too much to pay per item. Pages
    are not prefetched: the caller may not want the next page, whose search may scan millions of jobs, or fail.
    """

    def _items(self, pages: AsyncIterator[Page], values: Callable[[Page], Iterable[T]]) -> AsyncIterator[Any]:
        return super()._items(pages, lambda page: [[*values(page)]])


def _blocking(
    method: Callable[Concatenate[Client, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate["SyncClient", P], T]:
    @functools.wraps(method)
    def call(self: "SyncClient", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._run(method(self._client, *args, **kwargs))

    return call


def _blocking_for_many(
    method: Callable[Concatenate[Client, P], Coroutine[Any, Any, T]], timeout_s: float | None = None
) -> Callable[Concatenate["SyncClient", P], T]:
    """Wraps a method that takes an iterable. The iterable is read in the caller's thread, since it may use this client.

    `timeout_s` is how long the whole method may normally take; the default is the client's timeout. It does not limit
    the method, and matters only if the client's event loop is stuck and runs no callbacks. The caller then gets
    DeadlineExceeded after the usual stall timeout, or after one second of the stall if `timeout_s` has passed.
    """

    @functools.wraps(method)
    def call(self: "SyncClient", /, *args: P.args, **kwargs: P.kwargs) -> T:
        fetched: Any = [_fetched(value) for value in args]
        named: Any = {name: _fetched(value) for name, value in kwargs.items()}
        return self._run(method(self._client, *fetched, **named), timeout_s)

    return call


def _fetched(value: Any) -> Any:
    return [*value] if isinstance(value, Iterable) and not isinstance(value, str) else value


def _iterating(
    method: Callable[Concatenate[Client, P], AsyncIterator[T]], *, is_paged: bool = True
) -> Callable[Concatenate["SyncClient", P], Iterator[T]]:
    @functools.wraps(method)
    def call(self: "SyncClient", /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        pages: Any = method(self._client, *args, **kwargs)
        while (page := self._run(_next(pages))) is not None:
            yield from page if is_paged else (page,)

    # help() and editors show this signature.
    signature = inspect.signature(method)
    returned = types.GenericAlias(Iterator, get_args(signature.return_annotation))
    call.__annotations__ = {**method.__annotations__, "return": returned}
    call.__signature__ = signature.replace(return_annotation=returned)  # type: ignore[attr-defined]
    return call


async def _next(pages: AsyncIterator[Any]) -> Any:
    return await anext(pages, None)


# All clients, so that a forked child can replace their locks. A lock that another thread held during the fork would
# otherwise stay locked forever.
_clients: "weakref.WeakSet[SyncClient]" = weakref.WeakSet()


def _replace_locks() -> None:
    for client in _clients:
        client._lock = threading.RLock()


system.register_at_fork(after_in_child=_replace_locks)


class SyncClient:
    """The blocking version of Client, with the same arguments, results and errors. Threads and greenlets may share it.

    Use it as a context manager, or call `close`. Listings return ordinary iterators.

    The client disconnects before a fork, and its next call reconnects, in either process. The fork waits for gRPC's
    threads to exit, for at most 2 s. If something keeps them running, such as a call in another thread or a worker,
    calls in the child raise ForkedWhileOpen.
    """

    def __init__(
        self,
        addresses: Sequence[str] | None = None,
        namespace: str = "default",
        *,
        timeout_s: float = 30.0,
        credentials: "grpc.ChannelCredentials | None" = None,
        caller: str | None = None,
        token: str | None = None,
    ) -> None:
        self._client = PageByPage(
            addresses, namespace, timeout_s=timeout_s, credentials=credentials, caller=caller, token=token
        )
        self._timeout_s = timeout_s
        # The lock guards `_closed` and `_thread`. It is reentrant because a signal handler or a finalizer may make a
        # call in the middle of another call.
        self._lock = threading.RLock()
        _clients.add(self)
        self._closed = False
        self._thread: LoopThread | None = None

    create = _blocking(Client.create)
    create_spec = _blocking(Client.create_spec)
    next_ticks = _blocking(Client.next_ticks)
    preview = _blocking(Client.preview)
    compare_schedules = _blocking(Client.compare_schedules)
    load = _blocking(Client.load)
    clock_changes = _blocking(Client.clock_changes)
    explain = _blocking(Client.explain)
    explain_execution = _blocking(Client.explain_execution)
    explain_queue = _blocking(Client.explain_queue)
    queues = _iterating(Client.queues)
    get_queue = _blocking(Client.get_queue)
    queue_history = _blocking(Client.queue_history)
    handler_stats = _blocking(Client.handler_stats)
    demand = _blocking(Client.demand)
    queue_outlook = _blocking(Client.queue_outlook)
    pause_queue = _blocking(Client.pause_queue)
    resume_queue = _blocking(Client.resume_queue)
    workers = _iterating(Client.workers)
    hosts = _blocking(Client.hosts)
    get = _blocking(Client.get)
    get_by_name = _blocking(Client.get_by_name)
    list = _iterating(Client.list)
    cancel = _blocking(Client.cancel)
    cancel_by_key = _blocking(Client.cancel_by_key)
    pause = _blocking(Client.pause)
    resume = _blocking(Client.resume)
    trigger = _blocking(Client.trigger)
    update = _blocking(Client.update)
    delete = _blocking(Client.delete)
    reschedule = _blocking(Client.reschedule)
    get_execution = _blocking(Client.get_execution)
    output = _iterating(Client.output, is_paged=False)
    cancel_execution = _blocking(Client.cancel_execution)
    retry_execution = _blocking(Client.retry_execution)
    retry = _blocking(Client.retry)
    executions = _iterating(Client.executions)
    children = _iterating(Client.children)
    journal = _iterating(Client.journal)
    preview_replay = _blocking(Client.preview_replay)
    signal = _blocking(Client.signal)
    signal_execution = _blocking(Client.signal_execution)
    find_executions = _iterating(Client.find_executions)
    failures = _blocking(Client.failures)
    skipped = _iterating(Client.skipped)
    occurrences = _iterating(Client.occurrences)
    dead_letters = _iterating(Client.dead_letters)
    replay = _blocking_for_many(Client.replay)
    discard = _blocking_for_many(Client.discard)
    preview_bulk_action = _blocking(Client.preview_bulk_action)
    create_bulk_action = _blocking(Client.create_bulk_action)
    get_bulk_action = _blocking(Client.get_bulk_action)
    wait_bulk_action = _blocking(Client.wait_bulk_action)
    cancel_bulk_action = _blocking(Client.cancel_bulk_action)
    bulk_actions = _iterating(Client.bulk_actions)
    audit = _iterating(Client.audit)
    watch = _iterating(Client.watch, is_paged=False)
    publish_broadcasts = _blocking(Client.publish_broadcasts)
    receive_broadcasts = _blocking(Client.receive_broadcasts)
    alerts = _iterating(Client.alerts)
    put_alert_rule = _blocking(Client.put_alert_rule)
    alert_rules = _iterating(Client.alert_rules)
    delete_alert_rule = _blocking(Client.delete_alert_rule)
    put_alert_channel = _blocking(Client.put_alert_channel)
    alert_channels = _iterating(Client.alert_channels)
    delete_alert_channel = _blocking(Client.delete_alert_channel)
    test_alert_channel = _blocking(Client.test_alert_channel)
    alert_deliveries = _iterating(Client.alert_deliveries)
    claim_key = _blocking(Client.claim_key)
    complete_key = _blocking(Client.complete_key)
    put_keys = _blocking(Client.put_keys)
    get_key = _blocking(Client.get_key)
    write_keys = _blocking(Client.write_keys)
    read_keys = _blocking(Client.read_keys)
    set_members = _iterating(Client.set_members)
    preview_backfill = _blocking(Client.preview_backfill)
    create_backfill = _blocking(Client.create_backfill)
    get_backfill = _blocking(Client.get_backfill)
    backfills = _iterating(Client.backfills)
    cancel_backfill = _blocking(Client.cancel_backfill)
    create_token = _blocking(Client.create_token)
    grant_role = _blocking(Client.grant_role)
    grants = _iterating(Client.grants)
    revoke = _blocking(Client.revoke)
    who_am_i = _blocking(Client.who_am_i)
    set_access_mode = _blocking(Client.set_access_mode)
    refusals = _blocking(Client.refusals)
    put_limit = _blocking(Client.put_limit)
    limits = _iterating(Client.limits)
    delete_limit = _blocking(Client.delete_limit)
    close_circuits = _blocking(Client.close_circuits)
    create_workflow = _blocking_for_many(Client.create_workflow)
    workflow = _iterating(Client.workflow)
    workflows = _iterating(Client.workflows)
    workflow_runs = _iterating(Client.workflow_runs)
    get_workflow = _blocking(Client.get_workflow)
    workflow_run = _blocking(Client.workflow_run)
    pause_workflow = _blocking(Client.pause_workflow)
    resume_workflow = _blocking(Client.resume_workflow)
    cancel_workflow = _blocking(Client.cancel_workflow)
    delete_workflow = _blocking(Client.delete_workflow)
    trigger_workflow = _blocking(Client.trigger_workflow)
    ensure_job = _blocking(Client.ensure_job)
    ensure_calendar = _blocking(Client.ensure_calendar)
    ensure_limit = _blocking(Client.ensure_limit)
    ensure_workflow = _blocking_for_many(Client.ensure_workflow, math.inf)
    apply = _blocking_for_many(Client.apply, math.inf)
    get_result = _blocking(Client.get_result)
    get_value = _blocking(Client.get_value)
    put_calendar = _blocking(Client.put_calendar)
    get_calendar = _blocking(Client.get_calendar)
    calendars = _iterating(Client.calendars)
    delete_calendar = _blocking(Client.delete_calendar)
    status = _blocking(Client.status)
    health = _blocking(Client.health)
    add_node = _blocking(Client.add_node)
    remove_node = _blocking(Client.remove_node)
    transfer_leadership = _blocking(Client.transfer_leadership)

    def create_many(self, specs: Iterable[JobSpec], *, request_id: str | None = None) -> Sequence[int]:
        """Works like Client.create_many. `specs` is read in the calling thread, so it may use this client."""
        with BatchSender(self._client, request_id) as sender:
            try:
                for spec in specs:
                    if full := sender.add(spec):
                        self._run(sender.send(full))
            except Exception:
                self._run(sender.wait())
                raise
            self._run(sender.send(sender.batcher.batch))
            return self._run(sender.wait())

    def wait_result(self, job: Job | Triggered | int | str, timeout: float | timedelta | None = None) -> bytes:
        timeout_s = timeout_seconds(timeout)
        return self._run(self._client.wait_result(job, timeout), timeout_s)

    wait_result.__doc__ = Client.wait_result.__doc__

    def wait_value(
        self, job: Job | Triggered | int | str, kind: type = object, *, timeout: float | timedelta | None = None
    ) -> Any:
        timeout_s = timeout_seconds(timeout)
        return self._run(self._client.wait_value(job, kind, timeout=timeout), timeout_s)

    wait_value.__doc__ = Client.wait_value.__doc__

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses of the nodes that this client uses."""
        return self._client.addresses

    @property
    def namespace(self) -> str:
        return self._client.namespace

    def close(self) -> None:
        """Closes the connections and stops the client's thread. Calling it again has no effect."""
        if sys.is_finalizing():
            # The interpreter has already stopped the thread, and the connections close with the process.
            return
        with self._lock:
            self._closed = True
            thread, self._thread = self._thread, None
        if thread is not None:
            self._finalizer.detach()
            forget_client(self)
            thread.close(self._client.close, self._timeout_s)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _own_thread(self) -> LoopThread:
        """Returns the loop thread, starting it on first use.

        A client is often created at import time. A thread that started then would be lost when a preforking server
        forks, and would miss gevent's monkey patching.
        """
        if self._closed:
            raise ClientClosed
        if self._thread is None or self._thread.is_inherited:
            self._thread = LoopThread()
            # Without this finalizer, a service that creates a client per request and never closes it would run out of
            # threads and file descriptors.
            self._finalizer = weakref.finalize(self, self._thread.close, self._client.close, None)
            self._finalizer.atexit = False
            disconnect_at_forks(self, functools.partial(self._thread.run_if_responsive, self._client._pool.disconnect))
        return self._thread

    def _run(self, coroutine: Coroutine[Any, Any, T], timeout_s: float | None = None) -> T:
        return self._submit(coroutine).result(self._timeout_s, self._timeout_s if timeout_s is None else timeout_s)

    async def _arun(self, call: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
        """Makes the call in the client's own thread, for a caller on any event loop."""
        return await self._submit(call(self._client)).awaited()

    def _submit(self, coroutine: Coroutine[Any, Any, T]) -> Call[T]:
        try:
            check_host()
            with self._lock:
                return self._own_thread().submit(coroutine)
        except RaftschedError:
            coroutine.close()
            raise
