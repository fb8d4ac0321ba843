"""`ThreadlessClient`, the client of tasks. It makes each call in the caller's own thread or event loop."""

from collections.abc import Callable, Coroutine
from functools import cached_property, partial
from typing import Any, Self, TypeVar

from raftsched.client.async_client import Client
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import ClientClosed
from raftsched.client.sync import PageByPage, SyncClient
from raftsched.client.transport import blocking
from raftsched.client.transport.lazy import LoopLocal
from raftsched.client.transport.sockets import SocketPool

T = TypeVar("T")


class ThreadlessClient(SyncClient):
    """A SyncClient that starts no thread and does not use the gRPC library, so it works before and after any fork.

    Unlike a SyncClient, it does not merge the concurrent calls of several threads into bulk calls.

    Two cases still need an ordinary SyncClient, which `fallback` provides on first use: an in-process test cluster,
    and credentials or addresses that only gRPC understands (`Target.needs_grpc`).
    """

    def __init__(self, pool: SocketPool, namespace: str, timeout_s: float, fallback: Callable[[], SyncClient]) -> None:
        # The base class's constructor would set up gRPC and a thread, so every method that uses them is overridden.
        self._pool = pool
        self._namespace = namespace
        self._timeout_s = timeout_s
        self._new_fallback = fallback
        self._closed = False
        new_client = partial(_client_of, self._pool, namespace, timeout_s)
        self._blocking_client = new_client()
        # Each event loop needs its own client, which coalesces its creates.
        self._loop_client = LoopLocal(new_client)

    @classmethod
    def like(cls, client: SyncClient) -> Self:
        """Returns a client with the same settings. Read-your-writes consistency holds across the two clients."""
        return cls(SocketPool(client._client._pool.target), client.namespace, client._timeout_s, lambda: client)

    @property
    def pool(self) -> SocketPool:
        return self._pool

    @property
    def uses_grpc(self) -> bool:
        return self._pool.needs_grpc

    @property
    def addresses(self) -> tuple[str, ...]:
        return self._pool.addresses

    @property
    def namespace(self) -> str:
        return self._namespace

    def close(self) -> None:
        """Closes the connections. Calling it again has no effect."""
        self._closed = True
        blocking.run(self._pool.close())
        if "_fallback" in vars(self):
            self._fallback.close()

    @cached_property
    def _fallback(self) -> SyncClient:
        if self._closed:
            raise ClientClosed
        return self._new_fallback()

    @property
    def _client(self) -> PageByPage:  # type: ignore[override]
        return self._fallback._client if self.uses_grpc else self._blocking_client

    def _run(self, coroutine: Coroutine[Any, Any, T], timeout_s: float | None = None) -> T:
        return self._fallback._run(coroutine, timeout_s) if self.uses_grpc else blocking.run(coroutine)

    async def _arun(self, call: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
        if self.uses_grpc:
            return await self._fallback._arun(call)
        return await blocking.on_loop(call(self._loop_client.get()))


def _client_of(pool: SocketPool, namespace: str, timeout_s: float) -> PageByPage:
    client = PageByPage.__new__(PageByPage)
    ClientPart.__init__(client, pool, namespace, timeout_s)
    return client
