"""Extracts the credentials of an HTTP request, and passes them to `Guard` (api/access/guard.py), which checks roles.

The credentials are a bearer token, or the user name that a trusted proxy sends in a header.
"""

from typing import cast

from aiohttp import web

from raftsched.api.access.guard import Call, Guard
from raftsched.api.access.identities import HTTP_READ, HTTP_WRITE, node_tokens
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.http.calls import CallContext, context_of
from raftsched.model.errors import PermissionDenied, Unauthenticated
from raftsched.model.grants import has_role
from raftsched.node.config import NodeConfig
from raftsched.v1.access_pb2 import ACCESS_MODE_ENFORCE, ROLE_OPERATOR


class Access:
    """Authenticates and authorizes the requests of one HTTP server."""

    def __init__(self, guard: Guard, config: NodeConfig) -> None:
        self._guard = guard
        self._auth = config.auth
        self._tokens = node_tokens({HTTP_WRITE: config.http.write_token, HTTP_READ: config.http.read_token})
        # If gRPC requires client certificates, the HTTP port must not become a way around them. So it then requires a
        # role even if the cluster does not enforce roles. That is unnecessary if the port has tokens of its own, which
        # it always requires, and is turned off by the setting `http.insecure`.
        self._protects_mutual_tls = config.tls is not None and not self._tokens and not config.http.insecure

    def context_of(self, request: web.Request) -> CallContext:
        context = context_of(request)
        context.person = self._person(request)
        context.port_tokens = self._tokens
        context.demands_role = bool(self._tokens) or self._protects_mutual_tls
        return context

    async def preview(self, method: str, request: web.Request) -> Call:
        """Checks that the caller's role allows the method, without counting a call against the caller's rate limit.

        Raises RaftschedError.
        """
        try:
            return await self._guard.preview(method, cast("RpcContext", self.context_of(request)))
        except Unauthenticated:
            if not self._protects_mutual_tls or self._guard.knows_tokens:
                raise
        detail = "This cluster demands client certificates, so its HTTP API is closed until there is a token: "
        raise PermissionDenied(detail + "see docs/operating/access.md.")

    async def admit(self, method: str, request: web.Request) -> Call:
        """Authorizes a call without a gRPC service, such as /metrics, and counts it against the caller's rate limit.

        Raises RaftschedError.
        """
        await self.preview(method, request)
        return await self._guard.admit(method, cast("RpcContext", self.context_of(request)))

    def _person(self, request: web.Request) -> str:
        """Returns the user name that a trusted proxy has sent, or "".

        Two such headers mean that the caller sent one and the proxy appended another, so neither is trusted.
        """
        if not self._auth.user_header or not self._auth.trusts(request.remote or ""):
            return ""
        names = request.headers.getall(self._auth.user_header, [])
        return names[0].strip() if len(names) == 1 else ""


def summary_of(call: Call) -> dict[str, object]:
    """Returns the response of /api/access: whether the caller may write, and whether tokens are required."""
    may_change = call.binding is None or has_role(call.binding, ROLE_OPERATOR)
    return {"role": "write" if may_change else "read", "tokens": call.mode == ACCESS_MODE_ENFORCE}
