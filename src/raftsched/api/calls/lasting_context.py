"""A call's context that work may keep after the call has ended, as shielded tasks do."""

from typing import Any

from raftsched.api.calls.grpc_types import RpcContext


class LastingContext:
    """A proxy for a gRPC context that reads the peer and its credentials at the call's start.

    gRPC frees a call as soon as its handler has ended. Its own `peer` and `auth_context` then dereference a null
    pointer, which kills the process.
    """

    def __init__(self, context: RpcContext) -> None:
        self._context = context
        self._peer, self._auth = context.peer(), context.auth_context()

    def peer(self) -> str:
        return self._peer

    def auth_context(self) -> Any:
        return self._auth

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)
