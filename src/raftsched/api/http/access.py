"""Decides by its bearer token whether a request may read, or also change."""

from hmac import compare_digest
from typing import Literal

from aiohttp import web

from raftsched.api.http.problems import Problem
from raftsched.node.http_settings import HttpSettings

Role = Literal["read", "write"]


class Access:
    """One per server. `grpc_needs_certificates` keeps the port from becoming a way around them."""

    def __init__(self, settings: HttpSettings, *, grpc_needs_certificates: bool) -> None:
        self._tokens: dict[Role, str] = {"write": settings.write_token, "read": settings.read_token}
        self.has_tokens = settings.has_tokens
        self._is_closed = grpc_needs_certificates and not settings.has_tokens and not settings.insecure

    def role_of(self, request: web.Request) -> Role:
        """Raises Problem if the request has no role."""
        if self._is_closed:
            detail = "This cluster demands client certificates, so its HTTP API is closed until the node has a token: "
            raise Problem("PERMISSION_DENIED", detail + "see docs/operating/security.md.")
        if not self.has_tokens:
            return "write"
        scheme, _, given = request.headers.get("Authorization", "").partition(" ")
        if scheme.lower() != "bearer":
            raise _unauthenticated("Send a token in the header Authorization: Bearer TOKEN.")
        for role, token in self._tokens.items():
            if token and given.isascii() and compare_digest(given.strip(), token):
                return role
        raise _unauthenticated("This node does not know that token.")

    def require_write(self, request: web.Request) -> None:
        """Raises Problem."""
        if self.role_of(request) != "write":
            raise Problem("PERMISSION_DENIED", "This call needs the write token; the read token is not enough.")


def _unauthenticated(detail: str) -> Problem:
    return Problem("UNAUTHENTICATED", detail, headers={"WWW-Authenticate": 'Bearer realm="raftsched"'})
