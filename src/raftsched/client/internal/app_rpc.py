"""`AppRpc`, through which tasks and adapters call the cluster with an application's connections."""

from typing import TypeVar

from raftsched.client.internal.blocking_rpc import Calls
from raftsched.client.tasks.connection import Connected, Part

T = TypeVar("T")


class AppRpc:
    """Passes the Client of an application's tasks to a coroutine function, in the caller's thread or event loop.

    With a `part`, the function gets only that mixin of Client, which spares the process the import of the others.
    """

    __slots__ = ("_app",)

    def __init__(self, app: Connected) -> None:
        self._app = app

    def send(self, calls: Calls[T], request_id: str = "", part: Part = None) -> T:
        """Makes calls within the send timeout, behind the circuit breaker. An error carries `request_id`."""
        return self._app._send(calls, request_id, part)

    async def asend(self, calls: Calls[T], request_id: str = "", part: Part = None) -> T:
        """The awaitable form of `send`."""
        return await self._app._asend(calls, request_id, part)

    def call(self, calls: Calls[T], part: Part = None) -> T:
        """Makes calls with the client's ordinary timeout, such as those that wait for a result."""
        return self._app._call(calls, part)

    async def acall(self, calls: Calls[T]) -> T:
        """The awaitable form of `call`."""
        return await self._app._acall(calls)
