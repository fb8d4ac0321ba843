"""The way of a task's jobs to the cluster: the sender that every send passes, and the client behind it."""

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

# The clients of `tasks_use`; the last one counts.
_imposed: list[SyncClient] = []
_own_clients: weakref.WeakSet[SyncClient] = weakref.WeakSet()


def _disconnect_own_clients() -> None:
    """A server that imports the application before it forks may have sent jobs. gRPC's connections cannot go along."""
    for client in list(_own_clients):
        # A client that cannot work here has nothing to prepare, and its next call tells why.
        with contextlib.suppress(RaftschedError):
            client._disconnect()


os.register_at_fork(before=_disconnect_own_clients)


class NotSentYet(RaftschedError):
    """The job has no id yet: its sender holds it back, for example until a transaction commits."""

    default_reason = "NOT_SENT_YET"


class Outgoing:
    """The jobs of one send. `job_ids` is None until they are delivered.

    Each spec has its namespace, and its payload as bytes. Delivering them again with `request_id` adds no job.
    """

    def __init__(self, specs: Sequence[JobSpec], request_id: str, origin: "Origin") -> None:
        self.specs = tuple(specs)
        self.request_id = request_id
        self.job_ids: Sequence[int] | None = None
        self.origin = origin

    def deliver(self) -> None:
        """Registers the jobs through their application's client."""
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
    """Decides when and how jobs reach the cluster: at once, after a commit, or through an outbox."""

    def send(self, outgoing: Outgoing) -> None: ...

    async def asend(self, outgoing: Outgoing) -> None: ...


class DirectSender:
    """Delivers at once."""

    def send(self, outgoing: Outgoing) -> None:
        outgoing.deliver()

    async def asend(self, outgoing: Outgoing) -> None:
        await outgoing.adeliver()


class Connection(NamedTuple):
    """The settings by which an application reaches its cluster."""

    addresses: tuple[str, ...]
    credentials: grpc.ChannelCredentials | None
    token: str | None


class Origin:
    """An application as the source of jobs: its cluster, its namespace, its client and its sender."""

    def __init__(self, addresses: tuple[str, ...], namespace: str, credentials: grpc.ChannelCredentials | None) -> None:
        self.addresses = addresses
        self.namespace = namespace
        self.credentials = credentials
        self.token: str | None = None
        self.sender: Sender = DirectSender()
        self._given_client: SyncClient | None = None
        # The application's own client, and the settings that it was made with.
        self._own_client: tuple[SyncClient, object] | None = None

    @property
    def client(self) -> SyncClient:
        """The client of this application's tasks. Assign another client, or None for the application's own.

        The own client connects at its first call and needs no closing. A new one follows if it is closed all the same.
        """
        if _imposed:
            return _imposed[-1]
        if self._given_client is not None:
            return self._given_client
        addresses, credentials, token = connection = self._connection()
        own, settings = self._own_client, (connection, self.namespace)
        if own is None or own[1] != settings or own[0]._closed:
            # Without a lock: a client that loses a race ends with its last call.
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
    """Makes the tasks of all applications in this process use the client, for tests."""
    _imposed.append(client)
    try:
        yield
    finally:
        _imposed.remove(client)
