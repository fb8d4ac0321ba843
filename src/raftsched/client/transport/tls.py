"""TLS credentials that reload their files when they change, and their defaults from the RAFTSCHED_TLS_* variables."""

import logging
import os
import ssl
import time
from pathlib import Path
from typing import Any

import grpc

from raftsched.client.errors import InvalidField
from raftsched.client.transport import stand_in

logger = logging.getLogger("raftsched.client.tls")

RELOAD_INTERVAL_S = 1.0
# The three files, by their names as parameters of TlsFiles, as fields of errors and in RAFTSCHED_TLS_*.
_CA = "authority"
_PARTS = (_CA, "certificate", "key")


class TlsFiles(grpc.ChannelCredentials):
    """TLS credentials from PEM files. Clients and workers pick up rotated files without a restart.

    Raises InvalidField if a file is missing or invalid. If a file becomes invalid later, the last valid content stays
    in use.

    The first argument is the certificate of the certificate authority (CA) that signed the nodes' certificates, or a
    bundle of several. `certificate` and `key` are this program's client certificate and its unencrypted private key,
    for nodes that require mutual TLS.
    """

    def __init__(
        self,
        authority: str | os.PathLike[str],
        certificate: str | os.PathLike[str] | None = None,
        key: str | os.PathLike[str] | None = None,
    ) -> None:
        if (certificate is None) != (key is None):
            raise InvalidField("and key belong together; give both or neither", field="certificate")
        given = zip(_PARTS, (authority, certificate, key), strict=True)  # released name
        self._paths = {part: Path(path).absolute() for part, path in given if path is not None}
        # The last valid content of the files, from which `_current` was built.
        self._contents: dict[str, bytes] = {}
        # The last reload error, so that each error is logged once; empty after a successful reload.
        self._problem = ""
        self._reload_at_s = time.monotonic() + RELOAD_INTERVAL_S
        self._load()

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickles only the paths. The other process reads the files itself."""
        return type(self), tuple(self._paths.values())

    def current(self) -> grpc.ChannelCredentials:
        """Returns the credentials for a new connection. It returns the same object until the files change."""
        if (now_s := time.monotonic()) >= self._reload_at_s:
            self._reload_at_s = now_s + RELOAD_INTERVAL_S
            self.reload()
        return self._current

    def reload(self) -> None:
        """Rereads the files now. Without this call, `current` rereads them at most once a second."""
        try:
            self._load()
        except InvalidField as error:
            if error.message != self._problem:
                logger.warning("the earlier TLS files stay in use: %s", error.message)
            self._problem = error.message
        else:
            self._problem = ""

    @property
    def _credentials(self) -> Any:
        """gRPC reads this attribute when it opens a channel."""
        return self.current()._credentials  # type: ignore[attr-defined]

    def _load(self) -> None:
        while (contents := self._read()) != self._contents:
            self._check()
            # `_check` reads the files again, so make sure that they were not rotated in between.
            if self._read() == contents:
                own = contents.get("key"), contents.get("certificate")
                self._current = grpc.ssl_channel_credentials(contents[_CA], *own)
                self._contents = contents

    def _read(self) -> dict[str, bytes]:
        contents = {}
        for part, path in self._paths.items():
            try:
                contents[part] = path.read_bytes()
            except OSError as error:
                raise InvalidField(f"{path}: {error.strerror}", field=part) from None
        return contents

    def _check(self) -> None:
        """Raises InvalidField for invalid files. gRPC would report them only as an unreachable node."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        ca, certificate, key = map(self._paths.get, _PARTS)
        try:
            context.load_verify_locations(ca)
        except OSError:
            raise InvalidField(f"{ca} is not a CA certificate", field=_CA) from None
        if certificate is not None:
            try:
                context.load_cert_chain(certificate, key, password="")
            except OSError:
                problem = f"{certificate} and {key} are not a certificate and its unencrypted key"
                raise InvalidField(problem, field="certificate") from None


class _NoTls(grpc.ChannelCredentials):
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
    if credentials is not None:
        return credentials
    paths = {part: _path(text) for part in _PARTS if (text := os.environ.get(_variable(part)))}
    # An in-process test cluster needs no TLS files, even if the application's variables name some.
    if not paths or stand_in.current is not None:
        return NO_TLS
    if len(paths) < len(_PARTS) and list(paths) != [_CA]:
        missing = next(part for part in _PARTS if part not in paths)
        raise InvalidField(f"must be set too, since {_variable(list(paths)[-1])} is", field=_variable(missing))
    try:
        return TlsFiles(**paths)
    except InvalidField as error:
        raise InvalidField(error.message, field=_variable(error.field)) from None


def _variable(part: str) -> str:
    return f"RAFTSCHED_TLS_{part.upper()}"


def _path(text: str) -> str:
    """Expands ~ and $VARIABLE, as the command line does, unless the literal path exists."""
    return text if os.path.exists(text) else os.path.expanduser(os.path.expandvars(text))
