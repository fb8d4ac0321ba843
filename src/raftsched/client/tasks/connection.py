"""The settings and the client with which an application's tasks reach the cluster."""

import contextlib
import os
import weakref
from collections.abc import Callable, Coroutine, Iterator
from datetime import timedelta
from typing import Any, NamedTuple, TypeVar

import grpc

from raftsched.client.async_client import Client
from raftsched.client.errors import RaftschedError
from raftsched.client.sync import SyncClient

T = TypeVar("T")
Calls = Callable[[Client], Coroutine[Any, Any, T]]

# The stack of clients installed by `tasks_use`. The last one is in effect.
_overrides: list[SyncClient] = []
_own_clients: weakref.WeakSet[SyncClient] = weakref.WeakSet()


def _disconnect_own_clients() -> None:
    """Closes the idle connections of the tasks' default clients before a fork.

    A preforking server may have sent jobs already, and gRPC does not work in a child that was forked while a connection
    was open.
    """
    for client in list(_own_clients):
        # A client that cannot work in this process has nothing to close, and its next call reports why.
        with contextlib.suppress(RaftschedError):
            client._disconnect()


os.register_at_fork(before=_disconnect_own_clients)


class Connection(NamedTuple):
    """The settings with which an application connects to its cluster."""

    addresses: tuple[str, ...]
    credentials: grpc.ChannelCredentials | None
    token: str | None


class Connected:
    """The base class of Worker that holds the connection settings, the namespace and the client of its tasks."""

    def __init__(self, addresses: tuple[str, ...], namespace: str, credentials: grpc.ChannelCredentials | None) -> None:
        self.addresses = addresses
        self.namespace = namespace
        self.credentials = credentials
        self.token: str | None = None
        self.send_timeout: timedelta | float | None = None
        self._given_client: SyncClient | None = None
        # The default client, and the settings that it was created with. It is replaced when the settings change.
        self._own_client: tuple[SyncClient, object] | None = None

    @property
    def client(self) -> SyncClient:
        """The client that sends this application's tasks. Assign a client to override it, or None to use the default.

        The default client connects on its first call and needs no closing. If it is closed anyway, a new one is
        created.
        """
        if _overrides:
            return _overrides[-1]
        if self._given_client is not None:
            return self._given_client
        addresses, credentials, token = connection = self._connection()
        own, settings = self._own_client, (connection, self.namespace)
        if own is None or own[1] != settings or own[0]._closed:
            # No lock is needed. If two threads race, the client that is overwritten is finalized after its last call.
            client = SyncClient(addresses, self.namespace, credentials=credentials, token=token)
            _own_clients.add(client)
            own = self._own_client = client, settings
        return own[0]

    @client.setter
    def client(self, client: SyncClient | None) -> None:
        self._given_client = client

    def _send(self, calls: Calls[T]) -> T:
        """Makes calls that create jobs, within the send timeout and behind the circuit breaker."""
        return self._call(calls)

    async def _asend(self, calls: Calls[T]) -> T:
        return await self._acall(calls)

    def _call(self, calls: Calls[T]) -> T:
        """Makes any other calls, such as those that wait for a result."""
        client = self.client
        return client._run(calls(client._client))

    async def _acall(self, calls: Calls[T]) -> T:
        return await self.client._run_async(calls)

    def _connection(self) -> Connection:
        return Connection(tuple(self.addresses), self.credentials, self.token)


@contextlib.contextmanager
def tasks_use(client: SyncClient) -> Iterator[None]:
    """Makes the tasks of all applications in this process use `client` within the `with` block.

    It is meant for tests.
    """
    _overrides.append(client)
    try:
        yield
    finally:
        _overrides.remove(client)
