"""`TlsFiles` and `NO_TLS`, the SDK's public credentials. They are gRPC's types, so this module imports gRPC."""

from typing import Any

from raftsched.client.transport.grpc_library import grpc
from raftsched.client.transport.pem_files import PemFiles, Plaintext, files_from_environment


class TlsFiles(PemFiles, grpc.ChannelCredentials):
    """TLS credentials from PEM files. Clients and workers pick up rotated files without a restart.

    Raises InvalidField if a file is missing or invalid. If a file becomes invalid later, the last valid content stays
    in use.

    The first argument is the certificate of the certificate authority (CA) that signed the nodes' certificates, or a
    bundle of several. `certificate` and `key` are this program's client certificate and its unencrypted private key,
    for nodes that require mutual TLS.
    """

    @property
    def _credentials(self) -> Any:
        """gRPC reads this attribute when it opens a channel."""
        return self.current()._credentials  # type: ignore[attr-defined]


class _NoTls(Plaintext, grpc.ChannelCredentials):
    def __init__(self) -> None:
        """Skips the base class's constructor, because this sentinel wraps no credentials."""

    def __repr__(self) -> str:
        return "NO_TLS"

    def __reduce__(self) -> str:
        return "NO_TLS"


# Pass this as `credentials` for unencrypted connections, even if the RAFTSCHED_TLS_* variables are set.
NO_TLS: grpc.ChannelCredentials = _NoTls()


def chosen_credentials(credentials: grpc.ChannelCredentials | None) -> grpc.ChannelCredentials:
    """Returns `credentials`, else the files in RAFTSCHED_TLS_*, else NO_TLS. Raises InvalidField."""
    return credentials or files_from_environment(TlsFiles) or NO_TLS
