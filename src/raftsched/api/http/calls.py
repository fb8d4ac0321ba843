"""Calls the node's gRPC services from inside its process, through the interceptor that gRPC calls pass."""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NoReturn
from urllib.parse import quote

import grpc
from aiohttp import web
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from google.rpc import status_pb2

from raftsched.api.access.identities import AUTHORIZATION_KEY
from raftsched.api.calls.callers import CALLER_KEY, PERSON_PROPERTY
from raftsched.api.calls.local_handlers import LocalHandlers, Metadata
from raftsched.api.http.problems import problem_of_status
from raftsched.api.server import ApiServer
from raftsched.v1.access_pb2 import Grant

_PASSED_ON = ("traceparent", "tracestate", AUTHORIZATION_KEY)


@dataclass(slots=True)
class CallContext:
    """The part of gRPC's ServicerContext that the services use."""

    address: str
    metadata: Metadata = field(repr=False)
    # The name that a trusted proxy has sent; empty without one.
    person: str = ""
    # The grants of the port's token files by their hashes, and whether the port demands a role in every mode.
    port_tokens: Mapping[bytes, Grant] = field(default_factory=dict, repr=False)
    demands_role: bool = False
    # Takes each answer of a stream.
    receiver: Callable[[Any], Awaitable[None]] | None = None

    def peer(self) -> str:
        return self.address

    def time_remaining(self) -> None:
        """HTTP has no deadlines, so the services' own bounds apply."""

    def invocation_metadata(self) -> Metadata:
        return self.metadata

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return {PERSON_PROPERTY: [self.person.encode(errors="surrogateescape")]}

    async def send_initial_metadata(self, _metadata: Metadata) -> None:
        """The headers wait for the first answer, so that a refusal before it still gets its status."""

    async def write(self, response: object) -> None:
        assert self.receiver is not None
        await self.receiver(response)

    async def abort(self, _code: grpc.StatusCode, _details: str, trailing_metadata: Metadata) -> NoReturn:
        raise problem_of_status(status_pb2.Status.FromString(dict(trailing_metadata)["grpc-status-details-bin"]))


def context_of(request: web.Request) -> CallContext:
    """Passes on the caller's token and stated name, and the trace that the request belongs to."""
    metadata = [(key, text) for key in _PASSED_ON if (text := request.headers.get(key)) and text.isascii()]
    if name := request.headers.get(CALLER_KEY):
        metadata.append((CALLER_KEY, quote(name, safe="%", errors="replace")))
    return CallContext(request.remote or "", metadata)


class LocalCalls:
    """The services of a server, for the HTTP port."""

    def __init__(self, server: ApiServer) -> None:
        self._handlers = LocalHandlers(server.interceptor)
        for service in server.services:
            self._handlers.add(service.add_to)

    async def call(self, method: MethodDescriptor, request: Message, context: CallContext) -> Any:
        """Returns the answer, or writes the answers of a stream to the context. Raises Problem."""
        handler: Any = await self._handlers.find(grpc_path(method), context.metadata)
        # The interceptor measures a request by its bytes.
        admitted = handler.request_deserializer(request.SerializeToString())
        return await (handler.unary_unary or handler.unary_stream)(admitted, context)


def grpc_path(method: MethodDescriptor) -> str:
    return f"/{method.containing_service.full_name}/{method.name}"
