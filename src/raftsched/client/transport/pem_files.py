"""TLS credentials that reload their files when they change, and their defaults from the RAFTSCHED_TLS_* variables.

This module does not import the gRPC library until a channel needs the credentials.
"""

import logging
import os
import ssl
import time
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from raftsched.client.errors import InvalidField
from raftsched.client.transport import stand_in

if TYPE_CHECKING:
    import grpc

logger = logging.getLogger("raftsched.client.tls")

RELOAD_INTERVAL_S = 1.0
# The three files, by their names as parameters of TlsFiles, as fields of errors and in RAFTSCHED_TLS_*.
_CA = "authority"
_PARTS = (_CA, "certificate", "key")


F = TypeVar("F", bound="PemFiles")


class Plaintext:
    """The absence of TLS."""


class PemFiles:
    """The implementation of TlsFiles (tls.py), which has the documentation."""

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
        # The last valid content of the files, from which `_context` was built.
        self._contents: dict[str, bytes] = {}
        # gRPC's credentials and the content from which they were built, once a channel has needed them.
        self._for_grpc: tuple[grpc.ChannelCredentials, dict[str, bytes]] | None = None
        # The last reload error, so that each error is logged once; empty after a successful reload.
        self._problem = ""
        self._reload_at_s = time.monotonic() + RELOAD_INTERVAL_S
        self._load()

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickles only the paths. The other process reads the files itself."""
        return type(self), tuple(self._paths.values())

    def current(self) -> "grpc.ChannelCredentials":
        """Returns the credentials for a new connection. It returns the same object until the files change."""
        import grpc

        self.context()
        contents, built = self._contents, self._for_grpc
        if built is None or built[1] is not contents:
            own = contents.get("key"), contents.get("certificate")
            built = self._for_grpc = grpc.ssl_channel_credentials(contents[_CA], *own), contents
        return built[0]

    def context(self) -> ssl.SSLContext:
        """Like `current`, for Python's own TLS."""
        if (now_s := time.monotonic()) >= self._reload_at_s:
            self._reload_at_s = now_s + RELOAD_INTERVAL_S
            self.reload()
        return self._context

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

    def _load(self) -> None:
        while (contents := self._read()) != self._contents:
            context = self._checked_context()
            # The context reads the files again, so make sure that they were not rotated in between.
            if self._read() == contents:
                self._context = context
                self._contents = contents

    def _read(self) -> dict[str, bytes]:
        contents = {}
        for part, path in self._paths.items():
            try:
                contents[part] = path.read_bytes()
            except OSError as error:
                raise InvalidField(f"{path}: {error.strerror}", field=part) from None
        return contents

    def _checked_context(self) -> ssl.SSLContext:
        """Raises InvalidField for invalid files. gRPC would report them only as an unreachable node."""
        context = _new_context()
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
        return context


def _new_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    return context


def context_of_grpc(credentials: "grpc.ChannelCredentials") -> ssl.SSLContext | None:
    """Converts the result of `grpc.ssl_channel_credentials`. Returns None for any other credentials, or if it cannot.

    gRPC has no public way to read credentials. If a release renames these attributes, the caller uses gRPC instead.
    """
    context = _new_context()
    try:
        inner: Any = credentials._credentials  # type: ignore[attr-defined]
        roots, key, chain = inner._pem_root_certificates, inner._private_key, inner._certificate_chain
        if roots:
            context.load_verify_locations(cadata=roots.decode("ascii", "ignore"))
        elif path := os.environ.get("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"):
            context.load_verify_locations(path)
        else:
            context.load_default_certs()
            context.load_verify_locations(str(files("grpc") / "_cython" / "_credentials" / "roots.pem"))
        if key or chain:
            # Python loads a key only from a file. This one exists only in memory.
            with open(os.memfd_create("raftsched-tls"), "wb", buffering=0) as file:
                file.write(key + b"\n" + chain)
                context.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password="")
    except (AttributeError, TypeError, OSError):
        return None
    return context


def files_from_environment(kind: type[F]) -> F | None:
    """Returns the files in RAFTSCHED_TLS_*, or None if the variables are unset. Raises InvalidField."""
    paths = {part: _path(text) for part in _PARTS if (text := os.environ.get(_variable(part)))}
    # An in-process test cluster needs no TLS files, even if the application's variables name some.
    if not paths or stand_in.current is not None:
        return None
    if len(paths) < len(_PARTS) and list(paths) != [_CA]:
        missing = next(part for part in _PARTS if part not in paths)
        raise InvalidField(f"must be set too, since {_variable(list(paths)[-1])} is", field=_variable(missing))
    try:
        return kind(**paths)
    except InvalidField as error:
        raise InvalidField(error.message, field=_variable(error.field)) from None


def _variable(part: str) -> str:
    return f"RAFTSCHED_TLS_{part.upper()}"


def _path(text: str) -> str:
    """Expands ~ and $VARIABLE, as the command line does, unless the literal path exists."""
    return text if os.path.exists(text) else os.path.expanduser(os.path.expandvars(text))
