"""Keeps every client of this process from changing the cluster, while flows are checked (`worker/flow_check.py`).

Each attempt of each call passes `guarded`. Only methods whose names say that they read reach a node, so a method that
is added later is blocked by default. Any other request is refused, unless the caller has set `answer`.
"""

import contextlib
from collections.abc import Awaitable, Callable, Iterator
from contextvars import ContextVar
from functools import partial
from typing import Any

from google.protobuf.message import Message

from raftsched.client.errors import PermissionDenied
from raftsched.client.transport.stubs import Channel, Metadata, Method, Request, Response, Rpc, Stream, Stubs

_READS = ("Get", "List", "Preview", "Compare", "CheckSchedules", "Explain", "WhoAmI", "WaitFor", "Watch", "Receive")

# Sends a read to the node of the current attempt.
Read = Callable[[Method[Any, Any], Message], Awaitable[Any]]
# Takes a request that would change the cluster and the type of its response, and answers in the cluster's place.
Answer = Callable[[Any, type[Message], Read], Awaitable[Message]]

# While it is set, the caller's changes are blocked even outside `enforced`, as in a handler that outlasts its check.
answer: ContextVar[Answer | None] = ContextVar("raftsched_answer", default=None)
# The number of open `enforced` blocks.
_blocks = 0


class ChangeRefused(PermissionDenied):
    """A check of flows changes nothing in the cluster."""


@contextlib.contextmanager
def enforced() -> Iterator[None]:
    """Blocks the changes of all threads within the `with` block."""
    global _blocks
    _blocks += 1
    try:
        yield
    finally:
        _blocks -= 1


def is_enforced() -> bool:
    return _blocks > 0 or answer.get() is not None


def is_read(path: str) -> bool:
    return path.rpartition("/")[2].startswith(_READS)


def guarded(method: Method[Request, Response]) -> Method[Request, Response]:
    """Returns the method itself, unless changes are blocked."""
    return (lambda stubs: method(Stubs(_Channel(stubs.channel)))) if is_enforced() else method


class _Channel:
    """Passes only reads to a node's channel. They are linearizable, so that they agree whichever nodes serve them."""

    def __init__(self, channel: Channel) -> None:
        self.address = channel.address
        self._channel = channel

    def unary(self, path: str, response_type: type[Message]) -> Rpc[Any, Any]:
        return partial(self._call, path, response_type)

    async def _call(self, path: str, response_type: type[Message], request: Any, /, **options: Any) -> Any:
        if is_read(path):
            if hasattr(request, "read"):
                request.read.linearizable = True
            return await self._channel.unary(path, response_type)(request, **options)
        if (answering := answer.get()) is None:
            # A made-up success would let an outbox's relay delete rows that it has not delivered.
            raise _refusal(path)
        return await answering(request, response_type, lambda method, read: method(Stubs(self))(read, **options))

    def streaming(self, path: str, response_type: type[Message]) -> Callable[..., Stream[Any]]:
        if not is_read(path):
            raise _refusal(path)
        return self._channel.streaming(path, response_type)

    async def exchange(
        self, _path: str, _request: Message, _response_type: object, _timeout_s: float, _metadata: Metadata, /
    ) -> None:
        """Has no free stream, so the caller falls back on a unary call."""


def _refusal(path: str) -> ChangeRefused:
    return ChangeRefused(f"A check of flows changes nothing in the cluster, so {path.rpartition('/')[2]} is refused.")
