"""Calls the node's gRPC services in-process, through the same interceptor as calls from the network."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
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
from raftsched.api.calls.large_responses import Download
from raftsched.api.calls.local_handlers import LocalHandlers, Metadata
from raftsched.api.http.connection import connection_of
from raftsched.api.http.problems import problem_of_status
from raftsched.api.server import ApiServer
from raftsched.v1.access_pb2 import Grant

_PASSED_ON = ("traceparent", "tracestate", AUTHORIZATION_KEY)


@dataclass(slots=True)
class CallContext:
    """The part of gRPC's ServicerContext that the services use."""

    address: str
    metadata: Metadata = field(repr=False)
    # Tells the connections from one address apart, as gRPC's `peer` does by their ports.
    connection: Download | None = None
    # The user name that a trusted proxy has sent; empty if there is none.
    person: str = ""
    # `port_tokens` has the grants of the read and write tokens that are valid only on this HTTP port, by token hash.
    # With `demands_role`, the caller needs a role even if the cluster does not enforce roles.
    port_tokens: Mapping[bytes, Grant] = field(default_factory=dict, repr=False)
    demands_role: bool = False
    # The etags in If-Match, of which the job must have one when the call's command is applied.
    etags: Sequence[str] = ()
    # Receives each message of a streaming response.
    receiver: Callable[[Any], Awaitable[None]] | None = None

    def peer(self) -> str:
        return self.address

    def time_remaining(self) -> None:
        """Returns None: HTTP has no deadlines, so the services' default timeouts apply."""

    def invocation_metadata(self) -> Metadata:
        return self.metadata

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return {PERSON_PROPERTY: [self.person.encode(errors="surrogateescape")]}

    async def send_initial_metadata(self, _metadata: Metadata) -> None:
        """Does nothing. HTTP headers are sent with the first message, so that an error before it can set the status."""

    async def write(self, response: object) -> None:
        assert self.receiver is not None
        await self.receiver(response)

    async def abort(self, _code: grpc.StatusCode, _details: str, trailing_metadata: Metadata) -> NoReturn:
        raise problem_of_status(status_pb2.Status.FromString(dict(trailing_metadata)["grpc-status-details-bin"]))


def context_of(request: web.Request) -> CallContext:
    """Builds a context whose gRPC metadata has the request's token, Raftsched-Caller header and trace headers."""
    metadata = [(key, text) for key in _PASSED_ON if (text := request.headers.get(key)) and text.isascii()]
    if name := request.headers.get(CALLER_KEY):
        metadata.append((CALLER_KEY, quote(name, safe="%", errors="replace")))
    return CallContext(request.remote or "", metadata, connection=connection_of(request))


class LocalCalls:
    """Dispatches the HTTP port's calls to the gRPC services of a server."""

    def __init__(self, server: ApiServer) -> None:
        self._handlers = LocalHandlers(server.interceptor)
        for service in server.services:
            self._handlers.add(service.add_to)

    async def call(self, method: MethodDescriptor, request: Message, context: CallContext) -> Any:
        """Returns the response, or writes the messages of a streaming response to the context.

        If the call fails, raises Problem, which becomes an HTTP error response.
        """
        handler: Any = await self._handlers.find(grpc_path(method), context.metadata)
        # The request is serialized and parsed again, because the interceptor checks its size in the deserializer.
        admitted = handler.request_deserializer(request.SerializeToString())
        return await (handler.unary_unary or handler.unary_stream)(admitted, context)


def grpc_path(method: MethodDescriptor) -> str:
    return f"/{method.containing_service.full_name}/{method.name}"
