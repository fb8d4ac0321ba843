"""Tests a certificate in TLS handshakes in memory, and explains a failure.

Each `check_` function tests one property, and raises UnusableFile if the certificate lacks it.
"""

import ssl
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING

from raftsched.pki.pem import Bundle, KeyPair, UnusableFile, present, reason_of, trust

if TYPE_CHECKING:
    from cryptography import x509

# OpenSSL's X509_V_ERR_ codes.
_NOT_YET_VALID, _EXPIRED, _INVALID_PURPOSE = 9, 10, 26
# A handshake takes two round trips, and one more if the server asks for another key share.
_MAX_ROUND_TRIPS = 4


def shake_hands(server: ssl.SSLContext, client: ssl.SSLContext, host: str | None = None) -> ssl.SSLObject:
    """Completes a handshake, and returns the server's end. Raises the ssl.SSLError of the end that refused."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server_end = server.wrap_bio(to_server, to_client, server_side=True)
    unfinished = [client.wrap_bio(to_client, to_server, server_hostname=host), server_end]
    for _ in range(_MAX_ROUND_TRIPS):
        for end in list(unfinished):
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
                unfinished.remove(end)
    if unfinished:
        raise ssl.SSLError("the handshake did not finish")
    return server_end


def check_leaf(pair: KeyPair, *, as_client: bool = False) -> None:
    """Checks that the leaf is valid now, whoever issued it: for a server, or with `as_client` for a client."""
    try:
        _verify(pair, pair.leaf, as_client=as_client)
    except ssl.SSLError as error:
        code, leaf = getattr(error, "verify_code", None), parsed_leaf(pair)
        if code == _EXPIRED and leaf:
            cause, what = "expired", f"expired on {leaf.not_valid_after_utc:%Y-%m-%d at %H:%M} UTC"
        elif code == _NOT_YET_VALID and leaf:
            cause, what = "not_yet_valid", f"is not valid before {leaf.not_valid_before_utc:%Y-%m-%d at %H:%M} UTC"
        elif code == _INVALID_PURPOSE:
            cause, what = "usage", f"is not valid for {'client' if as_client else 'server'} authentication"
        else:
            cause, what = "handshake", f"fails in a TLS handshake: {reason_of(error)}"
        raise UnusableFile(pair.path, cause, f"{pair.path} {what}") from None


def check_issuer(pair: KeyPair, bundle: Bundle, *, as_client: bool = False) -> None:
    """Checks that the chain leads to a CA in the bundle."""
    try:
        _verify(pair, bundle.pem, as_client=as_client)
    except ssl.SSLError as error:
        raise _no_chain(pair, f"a CA in {bundle.path}", error) from None


def check_known_issuer(pair: KeyPair, bundle: Bundle | None) -> None:
    """Checks that the chain leads to a CA that the system trusts, or to one in the bundle."""
    try:
        shake_hands(presenting(pair), _public_client())
    except ssl.SSLError as error:
        if bundle is None:
            raise _no_chain(pair, "a CA that this system trusts", error) from None
        check_issuer(pair, bundle)


def _no_chain(pair: KeyPair, ca: str, error: ssl.SSLError) -> UnusableFile:
    why = "the CA or an intermediate certificate is missing, or is not valid for this use now"
    return UnusableFile(pair.path, "issuer", f"{pair.path} has no valid chain to {ca} ({reason_of(error)}): {why}")


def _verify(pair: KeyPair, trusted: bytes, *, as_client: bool = False) -> None:
    """Presents the pair in a handshake whose other end trusts `trusted` and ignores host names. Raises ssl.SSLError."""
    server, client = presenting(pair), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    if as_client:
        present(client, pair.chain, pair.key)
        client.verify_mode, server.verify_mode = ssl.CERT_NONE, ssl.CERT_REQUIRED
    trust(server if as_client else client, trusted)
    shake_hands(server, client)


def presenting(pair: KeyPair) -> ssl.SSLContext:
    """Returns the context of a server that presents the pair."""
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.num_tickets = 0
    present(server, pair.chain, pair.key)
    return server


@cache
def _public_client() -> ssl.SSLContext:
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.load_default_certs()
    return client


def parsed_leaf(pair: KeyPair) -> "x509.Certificate | None":
    """Returns the parsed leaf, or None if only OpenSSL's more lenient parser accepts it, or the parser is missing."""
    # A client uses the library only to add a date to a failure's message, so the SDK does not depend on it.
    try:
        from cryptography import x509
    except ModuleNotFoundError:
        return None
    try:
        return x509.load_pem_x509_certificate(pair.leaf)
    except (ValueError, x509.InvalidVersion):
        return None
