"""Looks up gRPC method handlers for in-process calls, such as those from the HTTP port.

The handlers are wrapped by the same interceptor as on the gRPC port, so the same checks apply.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, cast

import grpc

from raftsched.api.calls.grpc_types import Handler, Interceptor

Metadata = Sequence[tuple[str, str | bytes]]


class _CallDetails(NamedTuple):
    method: str
    invocation_metadata: Metadata


class LocalHandlers:
    """A substitute for a gRPC server that only collects the handlers which services register with it."""

    def __init__(self, interceptor: Interceptor) -> None:
        self._interceptor = interceptor
        self._handlers: dict[str, Handler] = {}

    def add(self, add_to: Callable[[grpc.aio.Server], None]) -> None:
        """Collects the handlers that `add_to` registers."""
        add_to(cast("grpc.aio.Server", self))

    def add_registered_method_handlers(self, service: str, handlers: Mapping[str, Handler]) -> None:
        self._handlers |= {f"/{service}/{name}": handler for name, handler in handlers.items()}

    def add_generic_rpc_handlers(self, _handlers: object) -> None:
        """Does nothing. Generated code also passes every handler to `add_registered_method_handlers`."""

    async def find(self, path: str, metadata: Metadata) -> Handler:
        details = cast("grpc.HandlerCallDetails", _CallDetails(path, metadata))
        return await self._interceptor.intercept_service(self._handler_for, details)

    async def _handler_for(self, details: grpc.HandlerCallDetails) -> Handler:
        return self._handlers[details.method]
