"""The cluster that a client calls, and the identity with which it calls."""

import ssl
from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftsched.client import tracing
from raftsched.client.transport.addresses import checked_addresses, host_and_port
from raftsched.client.transport.caller import caller_metadata
from raftsched.client.transport.lazy import LazyAttribute
from raftsched.client.transport.pem_files import PemFiles, Plaintext, context_of_grpc, files_from_environment
from raftsched.client.transport.stubs import Metadata
from raftsched.client.transport.token import TokenSource

if TYPE_CHECKING:
    import grpc


class Target:
    """A client's addresses, credentials, caller name and token, with their defaults. Raises InvalidField.

    A client may connect both through the gRPC library (channels.py) and through plain sockets (sockets.py). It gives
    both connection pools the same Target, and so reads its own writes across them.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        credentials: "grpc.ChannelCredentials | None" = None,
        caller: str | None = None,
        token: str | None = None,
    ) -> None:
        self.credentials: grpc.ChannelCredentials | PemFiles | Plaintext
        self.credentials = credentials or files_from_environment(PemFiles) or Plaintext()
        self._caller = caller_metadata(caller)
        self.token = TokenSource(token)
        self.addresses = checked_addresses(addresses)
        # The highest Raft index in any response so far.
        self.highest_index = 0

    def metadata(self) -> Metadata:
        """Returns the headers of a call."""
        return (*self._caller, *self.token.metadata(), *tracing.trace_headers().items())

    @LazyAttribute
    def needs_grpc(self) -> bool:
        """Whether only the gRPC library can connect: with call credentials, or to an address such as "ipv4:…"."""
        has_known_tls = isinstance(self.credentials, PemFiles | Plaintext) or self._fixed_context is not None
        return not (has_known_tls and all(map(host_and_port, self.addresses)))

    def tls_context(self) -> ssl.SSLContext | None:
        """Returns the context for a new connection, or None for no TLS. It is the same object until files change."""
        return self.credentials.context() if isinstance(self.credentials, PemFiles) else self._fixed_context

    @LazyAttribute
    def _fixed_context(self) -> ssl.SSLContext | None:
        return None if isinstance(self.credentials, PemFiles | Plaintext) else context_of_grpc(self.credentials)
