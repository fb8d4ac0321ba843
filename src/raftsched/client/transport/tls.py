"""TLS credentials that follow their files, and their choice by the variables RAFTSCHED_TLS_*."""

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

LOOK_EVERY_S = 1.0
_PARTS = ("authority", "certificate", "key")


class TlsFiles(grpc.ChannelCredentials):
    """Credentials from PEM files. Clients and workers take renewed files without a restart.

    Args:
        authority: The authority that signed the nodes' certificates, or a bundle of several.
        certificate, key: This program's own, for nodes that require a client certificate.

    Raises InvalidField if a file is missing or unfit. If that happens later, the earlier content stays in use.
    """

    def __init__(
        self,
        authority: str | os.PathLike[str],
        certificate: str | os.PathLike[str] | None = None,
        key: str | os.PathLike[str] | None = None,
    ) -> None:
        if (certificate is None) != (key is None):
            raise InvalidField("and key belong together; give both or neither", field="certificate")
        given = zip(_PARTS, (authority, certificate, key), strict=True)
        self._paths = {part: Path(path).absolute() for part, path in given if path is not None}
        self._contents: dict[str, bytes] = {}
        self._problem = ""
        self._look_at_s = time.monotonic() + LOOK_EVERY_S
        self._load()

    def __reduce__(self) -> tuple[Any, ...]:
        """Another process reads the files itself."""
        return type(self), tuple(self._paths.values())

    def current(self) -> grpc.ChannelCredentials:
        """The credentials for a new connection: the same object, until the files change."""
        if (now_s := time.monotonic()) >= self._look_at_s:
            self._look_at_s = now_s + LOOK_EVERY_S
            self.reload()
        return self._current

    def reload(self) -> None:
        """Reads the files now, instead of within a second."""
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
            # The check reads the files too, and a renewal may have come in between.
            if self._read() == contents:
                own = contents.get("key"), contents.get("certificate")
                self._current = grpc.ssl_channel_credentials(contents["authority"], *own)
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
        """gRPC would report unfit files only as a node that does not answer."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        authority, certificate, key = map(self._paths.get, _PARTS)
        try:
            context.load_verify_locations(authority)
        except OSError:
            raise InvalidField(f"{authority} is not the certificate of an authority", field="authority") from None
        if certificate is not None:
            try:
                context.load_cert_chain(certificate, key, password="")
            except OSError:
                problem = f"{certificate} and {key} are not a certificate and its unencrypted key"
                raise InvalidField(problem, field="certificate") from None


class _NoTls(grpc.ChannelCredentials):
    def __init__(self) -> None:
        """Holds nothing."""

    def __repr__(self) -> str:
        return "NO_TLS"

    def __reduce__(self) -> str:
        return "NO_TLS"


# Credentials for connections that are not encrypted, whatever the variables say.
NO_TLS: grpc.ChannelCredentials = _NoTls()


def chosen_credentials(credentials: grpc.ChannelCredentials | None) -> grpc.ChannelCredentials:
    """Returns `credentials`, else the files in RAFTSCHED_TLS_*, else NO_TLS. Raises InvalidField."""
    if credentials is not None:
        return credentials
    paths = {part: _path(text) for part in _PARTS if (text := os.environ.get(_variable(part)))}
    # A test's cluster needs no files, though the application's variables may name some.
    if not paths or stand_in.current is not None:
        return NO_TLS
    if len(paths) < len(_PARTS) and list(paths) != ["authority"]:
        missing = next(part for part in _PARTS if part not in paths)
        raise InvalidField(f"must be set too, since {_variable(list(paths)[-1])} is", field=_variable(missing))
    try:
        return TlsFiles(**paths)
    except InvalidField as error:
        raise InvalidField(error.message, field=_variable(error.field)) from None


def _variable(part: str) -> str:
    return f"RAFTSCHED_TLS_{part.upper()}"


def _path(text: str) -> str:
    """Expands ~ and $VARIABLE, as commands do."""
    return text if os.path.exists(text) else os.path.expanduser(os.path.expandvars(text))
