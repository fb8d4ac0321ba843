"""Fakes of the gRPC contexts that a node's services need, and the result of a simulated call."""

import math
from dataclasses import dataclass
from typing import Any

from google.protobuf.message import Message

from raftsched.api.access.guard import Guard
from raftsched.api.access.identities import AUTHORIZATION_KEY
from raftsched.api.access.required_roles import CONNECT
from raftsched.api.calls.callers import CALLER_KEY
from raftsched.model.errors import RaftschedError
from tests.sim.checks.audit_watch import CALLER
from tests.sim.world.loop import SimLoop
from tests.sim.world.network import Connection


class CallContext:
    """The part of gRPC's servicer context that the services use."""

    def __init__(self, loop: SimLoop, deadline_s: float) -> None:
        self._loop = loop
        self._deadline_s = deadline_s

    def time_remaining(self) -> float:
        return self._deadline_s - self._loop.time()

    def peer(self) -> str:
        return "simulated"

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return ((CALLER_KEY, CALLER),)

    def auth_context(self) -> dict[str, list[bytes]]:
        return {}


class StreamContext(CallContext):
    """The servicer context of a worker's stream."""

    def __init__(self, loop: SimLoop, connection: Connection, node: int, token: str) -> None:
        super().__init__(loop, math.inf)
        self._token = token
        self._connection = connection
        self._node = node
        self._arrived: list[Any] = []
        self._waiter: Any = None

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return ((AUTHORIZATION_KEY, f"Bearer {self._token}"),)

    async def admitted(self, guard: Guard) -> Any:
        """Returns the context to pass to the service. Only a stream with a token goes through the access guard."""
        return await guard.admit(CONNECT, self) if self._token else self  # type: ignore[arg-type]

    def put(self, message: Any) -> None:
        self._arrived.append(message)
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def send_initial_metadata(self, metadata: tuple[()]) -> None:
        """Does nothing, because the simulated connection itself signals that the stream was accepted."""

    async def read(self) -> Any:
        while not self._arrived:
            self._waiter = self._loop.create_future()
            await self._waiter
        return self._arrived.pop(0)

    async def write(self, message: Message) -> None:
        self._connection.send(self._node, message.SerializeToString())


@dataclass(frozen=True, slots=True)
class CallResult:
    """The response or the error of a call. Both are None if the call timed out or the node died."""

    response: Any = None
    error: RaftschedError | None = None
