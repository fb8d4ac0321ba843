"""Finds a method's handler, inside the interceptor, for calls that do not come through a gRPC server."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, cast

import grpc

from raftsched.api.calls.grpc_types import Handler, Interceptor

Metadata = Sequence[tuple[str, str | bytes]]


class _CallDetails(NamedTuple):
    method: str
    invocation_metadata: Metadata


class LocalHandlers:
    """Services register here as they do with a gRPC server."""

    def __init__(self, interceptor: Interceptor) -> None:
        self._interceptor = interceptor
        self._handlers: dict[str, Handler] = {}

    def add(self, add_to: Callable[[grpc.aio.Server], None]) -> None:
        """Takes the handlers that `add_to` gives to a server."""
        add_to(cast("grpc.aio.Server", self))

    def add_registered_method_handlers(self, service: str, handlers: Mapping[str, Handler]) -> None:
        self._handlers |= {f"/{service}/{name}": handler for name, handler in handlers.items()}

    def add_generic_rpc_handlers(self, _handlers: object) -> None:
        """Generated code registers every handler in both ways."""

    async def find(self, path: str, metadata: Metadata) -> Handler:
        details = cast("grpc.HandlerCallDetails", _CallDetails(path, metadata))
        return await self._interceptor.intercept_service(self._handler_for, details)

    async def _handler_for(self, details: grpc.HandlerCallDetails) -> Handler:
        return self._handlers[details.method]
