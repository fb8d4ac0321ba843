"""TLS credentials that reload their files when they change, and their defaults from the RAFTSCHED_TLS_* variables.

This module does not import the gRPC library until a channel needs the credentials.
"""

import logging
import os
import re
import ssl
import time
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from raftsched.client.errors import InvalidField
from raftsched.client.transport import blocking, stand_in
from raftsched.common import masking
from raftsched.pki import handshake, pem

if TYPE_CHECKING:
    import grpc

logger = logging.getLogger("raftsched.client.tls")

RELOAD_INTERVAL_S = 1.0
# The three files, by their names as parameters of TlsFiles, as fields of errors and in RAFTSCHED_TLS_*.
_CA = "authority"
_PARTS = (_CA, "certificate", "key")
# How gRPC and `ssl` report a node that ends the connection during or right after the handshake.
_HUNG_UP = re.compile(r"closed|reset|broken pipe|alert|end of tcp", re.IGNORECASE)


F = TypeVar("F", bound="PemFiles")


class Plaintext:
    """The absence of TLS."""


class _Loaded(NamedTuple):
    """The contents of the files by part, and what was built from them. `pair` is None without a client certificate."""

    contents: dict[str, bytes]
    bundle: pem.Bundle
    pair: pem.KeyPair | None
    context: ssl.SSLContext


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
        given = zip(_PARTS, (authority, certificate, key), strict=True)
        self._paths = {part: Path(path).absolute() for part, path in given if path is not None}
        # The files in use. A reload replaces the whole value, so that other threads never see a mixture. The first
        # files may have an expired certificate, since they work with nodes that ask for none.
        self._loaded = self._load(self._read())
        # gRPC's credentials and the content from which they were built, once a channel has needed them.
        self._for_grpc: tuple[grpc.ChannelCredentials, _Loaded] | None = None
        # The last reload error, so that each error is logged once; empty after a successful reload.
        self._problem = ""
        self._reload_at_s = time.monotonic() + RELOAD_INTERVAL_S

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickles only the paths. The other process reads the files itself."""
        return type(self), tuple(self._paths.values())

    def current(self) -> "grpc.ChannelCredentials":
        """Returns the credentials for a new connection. It returns the same object until the files change."""
        import grpc

        self.context()
        loaded, built = self._loaded, self._for_grpc
        if built is None or built[1] is not loaded:
            own = (loaded.pair.key, loaded.pair.chain) if loaded.pair else (None, None)
            built = self._for_grpc = grpc.ssl_channel_credentials(loaded.bundle.pem, *own), loaded
        return built[0]

    def context(self) -> ssl.SSLContext:
        """Like `current`, for Python's own TLS."""
        if (now_s := time.monotonic()) >= self._reload_at_s:
            self._reload_at_s = now_s + RELOAD_INTERVAL_S
            self.reload()
        return self._loaded.context

    def reload(self) -> None:
        """Rereads the files now. Without this call, `current` rereads them at most once a second.

        A certificate that works in a handshake is not replaced by one that fails. Refused files are tried again.
        """
        try:
            if (contents := self._read()) != self._loaded.contents:
                loaded = self._load(contents)
                if (problem := _leaf_problem(loaded.pair)) and not _leaf_problem(self._loaded.pair):
                    raise InvalidField(problem, field="certificate")
                self._loaded = loaded
        except InvalidField as error:
            if error.message != self._problem:
                logger.warning("the earlier TLS files stay in use: %s", error.message)
            self._problem = error.message
        else:
            self._problem = ""

    def _read(self) -> dict[str, bytes]:
        contents = {}
        for part, path in self._paths.items():
            try:
                contents[part] = pem.read_file(path)
            except pem.UnusableFile as error:
                if isinstance(error.__context__, OSError):
                    blocking.reraise_if_from_application(error.__context__)
                # The message is masked, because the path in it may be a private key that was given in place of its
                # file.
                raise InvalidField(masking.mask(str(error)), field=part) from None
        return contents

    def _load(self, contents: dict[str, bytes]) -> _Loaded:
        """Raises InvalidField for invalid files. gRPC would report them only as an unreachable node."""
        paths, context, pair = self._paths, _new_context(), None
        try:
            bundle = pem.parse_bundle(paths[_CA], contents[_CA])
            pem.trust(context, bundle.pem)
        except OSError as error:
            raise InvalidField(str(error), field=_CA) from None
        if "key" in paths:
            try:
                pair = pem.parse_key_pair(paths["certificate"], paths["key"], contents["certificate"], contents["key"])
                pem.present(context, pair.chain, pair.key)
            except OSError as error:
                raise InvalidField(str(error), field="certificate") from None
        return _Loaded(contents, bundle, pair, context)


def certificate_problem(credentials: object, cause: str) -> str:
    """Returns why nodes would refuse the caller's own certificate, or "". `cause` is the error of a failed connection.

    A node that refuses a certificate only closes the connection, so the caller has to find the reason itself.
    """
    if isinstance(credentials, PemFiles):
        pair, bundle = credentials._loaded.pair, credentials._loaded.bundle
    else:
        pair, bundle = _pair_of_grpc(credentials), None
    problem = _leaf_problem(pair)
    # The nodes may trust other CAs than the caller does, so the issuer is suspected only if a node has hung up.
    if pair and bundle and not problem and _HUNG_UP.search(cause):
        try:
            handshake.check_issuer(pair, bundle, as_client=True)
        except OSError as error:
            problem = str(error)
    return problem and f"your certificate {problem}"


def _leaf_problem(pair: pem.KeyPair | None) -> str:
    try:
        if pair is not None:
            handshake.check_leaf(pair, as_client=True)
    except OSError as error:
        return str(error)
    return ""


class _GrpcPems(NamedTuple):
    """The arguments of `grpc.ssl_channel_credentials`. Those that were not given are empty."""

    roots: bytes
    key: bytes
    chain: bytes


def _pems_of_grpc(credentials: Any) -> _GrpcPems | None:
    """Reads the result of `grpc.ssl_channel_credentials`. Returns None for any other credentials.

    gRPC has no public way to read credentials. If a release renames these attributes, callers use gRPC's own transport,
    and tests/private_apis fails.
    """
    try:
        inner = credentials._credentials
        pems = inner._pem_root_certificates, inner._private_key, inner._certificate_chain
    except AttributeError:
        return None
    return _GrpcPems(*(one.encode() if isinstance(one, str) else one or b"" for one in pems))


def _pair_of_grpc(credentials: object) -> pem.KeyPair | None:
    """Returns the client certificate in the result of `grpc.ssl_channel_credentials`, if it can be read."""
    if (pems := _pems_of_grpc(credentials)) is None or not pems.chain:
        return None
    name = Path("in grpc.ssl_channel_credentials")
    try:
        return pem.parse_key_pair(name, name, pems.chain, pems.key)
    except OSError:
        return None


def _new_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # Like gRPC, accept a chain that ends at a trusted intermediate CA.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.set_alpn_protocols(["h2"])
    return context


def context_of_grpc(credentials: "grpc.ChannelCredentials") -> ssl.SSLContext | None:
    """Converts the result of `grpc.ssl_channel_credentials`. Returns None for any other credentials, or if it cannot.

    The caller then uses gRPC instead, which reports what is wrong with the credentials.
    """
    if (pems := _pems_of_grpc(credentials)) is None:
        return None
    roots, key, chain = pems
    context = _new_context()
    try:
        if roots:
            context.load_verify_locations(cadata=roots.decode("ascii", "ignore"))
        elif path := os.environ.get("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"):
            context.load_verify_locations(path)
        else:
            context.load_default_certs()
            context.load_verify_locations(str(files("grpc") / "_cython" / "_credentials" / "roots.pem"))
        if key or chain:
            pem.present(context, chain, key)
    except OSError:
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
