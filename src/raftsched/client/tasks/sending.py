"""Delivers the jobs of tasks to the cluster.

Every send builds an `Outgoing` and passes it to a `Sender`, which decides when to deliver it. `Origin` provides the
client for the delivery.
"""

import contextlib
import os
import weakref
from collections.abc import Iterator, Sequence
from typing import NamedTuple, Protocol

import grpc

from raftsched.client.async_client import Client
from raftsched.client.errors import RaftschedError
from raftsched.client.sync import SyncClient
from raftsched.client.values import JobSpec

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


class NotSentYet(RaftschedError):
    """The job has no id yet, because its sender has deferred it, for example until a transaction commits."""

    default_reason = "NOT_SENT_YET"


class Outgoing:
    """The jobs of one send, as passed to a Sender. `job_ids` is None until they are delivered.

    Each spec has its namespace set and its payload encoded as bytes. Delivering them again with `request_id` creates no
    duplicates.
    """

    def __init__(self, specs: Sequence[JobSpec], request_id: str, origin: "Origin") -> None:
        self.specs = tuple(specs)
        self.request_id = request_id
        self.job_ids: Sequence[int] | None = None
        self.origin = origin

    def deliver(self) -> None:
        """Registers the jobs with their application's client, and sets `job_ids`."""
        client = self.origin.client
        self.job_ids = client._run(self._create(client._client))

    async def adeliver(self) -> None:
        """The awaitable form of `deliver`, for any event loop."""
        self.job_ids = await self.origin.client._run_async(self._create)

    async def _create(self, client: Client) -> Sequence[int]:
        if len(self.specs) == 1:
            return [(await client.create_spec(self.specs[0], request_id=self.request_id)).id]
        return await client.create_many(self.specs, request_id=self.request_id)


class Sender(Protocol):
    """Decides when and how jobs reach the cluster: immediately, after a commit, or through a transactional outbox."""

    def send(self, outgoing: Outgoing) -> None: ...

    async def asend(self, outgoing: Outgoing) -> None: ...


class DirectSender:
    """The default Sender, which delivers immediately."""

    def send(self, outgoing: Outgoing) -> None:
        outgoing.deliver()

    async def asend(self, outgoing: Outgoing) -> None:
        await outgoing.adeliver()


class Connection(NamedTuple):
    """The settings with which an application connects to its cluster."""

    addresses: tuple[str, ...]
    credentials: grpc.ChannelCredentials | None
    token: str | None


class Origin:
    """The base class of Worker that holds what a send needs: the connection settings, namespace, client and sender."""

    def __init__(self, addresses: tuple[str, ...], namespace: str, credentials: grpc.ChannelCredentials | None) -> None:
        self.addresses = addresses
        self.namespace = namespace
        self.credentials = credentials
        self.token: str | None = None
        self.sender: Sender = DirectSender()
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
