"""`BlockingRpc`, through which code outside SyncClient runs its own coroutines with that client's connections."""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from raftsched.client.async_client import Client
    from raftsched.client.sync import SyncClient

T = TypeVar("T")
# A coroutine function that makes any calls with the Client that it is given.
Calls = Callable[["Client"], Coroutine[Any, Any, T]]


class BlockingRpc:
    """Passes the Client inside a SyncClient to a coroutine function. That Client's listings yield whole pages."""

    __slots__ = ("_client",)

    def __init__(self, client: "SyncClient") -> None:
        self._client = client

    @property
    def timeout_s(self) -> float:
        """The timeout with which the client was created."""
        return self._client._timeout_s

    @property
    def is_closed(self) -> bool:
        return self._client._closed

    def run(self, calls: Calls[T]) -> T:
        """Blocks until the calls have returned. They may await only the client, since it may have no event loop."""
        return self._client._run(calls(self._client._client))

    async def arun(self, calls: Calls[T]) -> T:
        """The awaitable form of `run`, for any event loop."""
        return await self._client._arun(calls)
