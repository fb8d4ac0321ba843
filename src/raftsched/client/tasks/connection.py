"""The settings and the client with which an application's tasks reach the cluster."""

import contextlib
import math
import os
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, TypeVar, cast

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import ClientClosed, InvalidField, RaftschedError
from raftsched.client.internal.blocking_rpc import BlockingRpc, Calls
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.fields import as_duration
from raftsched.client.tasks.fork_guard import delays_forks
from raftsched.client.transport import blocking, request_ids, stand_in
from raftsched.client.transport.breaker import CircuitBreaker
from raftsched.client.transport.busy_loop import again_if_blocked, send_slots
from raftsched.client.transport.failover import current_timeout_s
from raftsched.client.transport.lazy import LazyAttribute, LoopLocal
from raftsched.client.transport.sockets import SocketPool
from raftsched.client.transport.target import Target

if TYPE_CHECKING:
    import grpc

    from raftsched.client.async_client import Client
    from raftsched.client.sync import SyncClient
    from raftsched.client.threadless import ThreadlessClient

T = TypeVar("T")
# The base class of Client that has all methods that some calls use, or None. The whole Client takes long to import.
Part = type[ClientPart] | None

# This outlasts an election, and is far below the timeouts of web servers and proxies.
_SEND_TIMEOUT_S = 5.0
_SEND_TIMEOUT_VARIABLE = "RAFTSCHED_SEND_TIMEOUT"
# The timeout of the default client's other calls, as for any SyncClient.
_TIMEOUT_S = 30.0


class Connection(NamedTuple):
    """The settings with which an application connects to its cluster."""

    addresses: tuple[str, ...]
    credentials: "grpc.ChannelCredentials | None"
    token: str | None


class _Route:
    """The connections and the circuit breaker through which tasks call one cluster. All parts share them."""

    def __init__(self, source: "SyncClient | tuple[Connection, str]") -> None:
        # What the route was built from: an assigned client, or the connection settings and the namespace.
        self.source = source
        if isinstance(source, tuple):
            (addresses, credentials, token), self._namespace = source
            self.pool = SocketPool(Target(addresses, credentials, token=token))
            self._timeout_s, send_timeout_s = _TIMEOUT_S, _SEND_TIMEOUT_S
        else:
            self.pool, self._namespace = self.client.pool, source.namespace
            self._timeout_s = send_timeout_s = BlockingRpc(source).timeout_s
        # The send timeout, unless the application sets one.
        self.send_timeout_s = _timeout_from_environment() or send_timeout_s
        self.breaker = CircuitBreaker()
        self.slots = send_slots()
        # Each event loop needs its own parts, which coalesce its calls.
        self._loop_parts: LoopLocal[dict[Part, Client]] = LoopLocal(dict)

    @LazyAttribute
    @delays_forks
    def client(self) -> "ThreadlessClient":
        from raftsched.client.sync import SyncClient
        from raftsched.client.threadless import ThreadlessClient

        if isinstance(source := self.source, SyncClient):
            return source if isinstance(source, ThreadlessClient) else ThreadlessClient.like(source)
        (addresses, credentials, token), namespace = source
        fallback = partial(SyncClient, addresses, namespace, credentials=credentials, token=token)
        return ThreadlessClient(self.pool, namespace, _TIMEOUT_S, fallback)

    def run(self, calls: Calls[T], part: Part = None) -> T:
        if part is None or self.pool.needs_grpc:
            return BlockingRpc(self.client).run(partial(self._fork_safe, calls))
        return blocking.run(calls(self._new(part)))

    async def arun(self, calls: Calls[T], part: Part = None) -> T:
        if part is None or self.pool.needs_grpc:
            return await BlockingRpc(self.client).arun(partial(self._fork_safe, calls))
        if part not in (parts := self._loop_parts.get()):
            parts[part] = self._new(part)
        return await blocking.on_loop(calls(parts[part]))

    def _new(self, part: type[ClientPart]) -> "Client":
        return cast("Client", part(self.pool, self._namespace, self._timeout_s))

    async def _fork_safe(self, calls: Calls[T], client: "Client") -> T:
        """Makes the calls. A default client that has to use gRPC then disconnects, because a fork may follow."""
        try:
            return await calls(client)
        finally:
            if isinstance(self.source, tuple) and ClientRpc(client).pool.target.needs_grpc:
                await ClientRpc(client).pool.disconnect()


class Connected:
    """The base class of App that holds the connection settings, the namespace and the client of its tasks."""

    def __init__(
        self, addresses: tuple[str, ...], namespace: str, credentials: "grpc.ChannelCredentials | None"
    ) -> None:
        self.addresses = addresses
        self.namespace = namespace
        self.credentials = credentials
        self.token: str | None = None
        self._send_timeout: timedelta | None = None
        self._assigned_client: SyncClient | None = None
        # Built on first use, and replaced when its source changes. No lock is needed: if two threads race, the route
        # that is overwritten is finalized after its last call.
        self._route: _Route | None = None
        self._request_ids = request_ids.RequestIds()

    @property
    def send_timeout(self) -> timedelta | None:
        """How long a send may try to reach the cluster; None for the default. It may be set to seconds too."""
        return self._send_timeout

    @send_timeout.setter
    def send_timeout(self, timeout: timedelta | float | None) -> None:
        duration = None if timeout is None else as_duration(timeout, "send_timeout")
        if duration is not None and not duration:
            raise InvalidField("must be longer than 0", field="send_timeout")
        self._send_timeout = duration

    @property
    def client(self) -> "SyncClient":
        """The client of this application's tasks. Assign a client to use its settings instead, or None for the default.

        The default client starts no thread, works in any forked process, and needs no closing. If it is closed anyway,
        a new one is created.

        Threads share at most 64 connections, and an event loop makes up to 1,000 sends at once; further sends wait. The
        send timeout grows by a second for each 200 kB. It covers neither the lookup of a host name, which is cached for
        30 s, nor up to 1 s of handshakes. Call credentials, and an address with a scheme such as `ipv4:`, need a gRPC
        channel for each send, so SyncClient's rules for forks then apply.
        """
        return self._assigned_client or self._current_route().client

    @client.setter
    def client(self, client: "SyncClient | None") -> None:
        self._assigned_client = client

    def _send(self, calls: Calls[T], request_id: str = "", part: Part = None) -> T:
        """Makes calls that create jobs, within the send timeout and behind the circuit breaker."""
        route = self._open_route()
        return route.run(partial(self._guarded, route, calls, request_id), part)

    async def _asend(self, calls: Calls[T], request_id: str = "", part: Part = None) -> T:
        route = self._open_route()
        async with route.slots.get():
            return await route.arun(partial(self._guarded, route, calls, request_id), part)

    def _call(self, calls: Calls[T], part: Part = None) -> T:
        """Makes any other calls, such as those that wait for a result."""
        return self._open_route().run(calls, part)

    async def _acall(self, calls: Calls[T]) -> T:
        return await self._open_route().arun(calls)

    async def _guarded(self, route: _Route, calls: Calls[T], request_id: str, client: "Client") -> T:
        if stand_in.current is not None:
            # An in-process test cluster has no outages, and a test must not inherit an open breaker.
            return await calls(client)
        timeout_s = route.send_timeout_s if self._send_timeout is None else self._send_timeout.total_seconds()
        try:
            with route.breaker.guard(timeout_s):
                return await again_if_blocked(partial(calls, client), current_timeout_s(timeout_s))
        except RaftschedError as error:
            error.request_id = error.request_id or request_id
            request_ids.keep(request_id)
            raise

    def _open_route(self) -> _Route:
        if (assigned := self._assigned_client) is not None and BlockingRpc(assigned).is_closed:
            raise ClientClosed
        return self._current_route()

    def _current_route(self) -> _Route:
        assigned, route = self._assigned_client, self._route
        source = assigned or (self._connection(), self.namespace)
        if route is None or route.source != source or (route.pool.is_closed and assigned is None):
            route = self._route = _Route(source)
        return route

    def _connection(self) -> Connection:
        return Connection(tuple(self.addresses), self.credentials, self.token)


def _timeout_from_environment() -> float | None:
    if not (text := os.environ.get(_SEND_TIMEOUT_VARIABLE, "").strip()):
        return None
    with contextlib.suppress(ValueError):
        if 0 < (timeout_s := float(text.removesuffix("s"))) < math.inf:
            return timeout_s
    raise InvalidField(f"must be a number of seconds such as 2.5, not {text!r}", field=_SEND_TIMEOUT_VARIABLE)
