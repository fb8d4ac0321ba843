"""Normalizes PEM files as tools and editors save them, and loads the result into Python's `ssl`.

gRPC (BoringSSL) and `ssl` (OpenSSL) tolerate different deviations from RFC 7468. Neither ever gets a file as it was
saved, so they cannot disagree about what it holds. Error messages never quote a file.
"""

import codecs
import re
import ssl
from dataclasses import dataclass, field
from pathlib import Path

from raftsched.common import system

_BEGIN = re.compile(rb"-----BEGIN ([A-Z0-9 #]+)-----")
# The tag of an ASN.1 SEQUENCE, followed by a long-form length or by the length of a P-256 key.
_DER_STARTS = (b"\x30\x80", b"\x30\x81", b"\x30\x82", b"\x30\x77")


class UnusableFile(OSError):
    """A file of credentials cannot be used. The message names the file and says why.

    `cause` is one word for a metric label, such as "expired".
    """

    def __init__(self, path: Path, cause: str, message: str) -> None:
        super().__init__(message)
        self.path = path
        self.cause = cause


@dataclass(frozen=True, slots=True)
class Bundle:
    """The normalized CA certificates of the file at `path`."""

    path: Path
    pem: bytes


@dataclass(frozen=True, slots=True)
class KeyPair:
    """The normalized certificates of the file at `path`, and the private key of `leaf`. `chain` begins with `leaf`."""

    path: Path
    leaf: bytes
    chain: bytes
    key: bytes = field(repr=False)


def read_file(path: Path) -> bytes:
    """Returns the file's content. Raises UnusableFile."""
    try:
        return path.read_bytes()
    except OSError as error:
        raise UnusableFile(path, "unreadable", f"{path}: {error.strerror}") from None


def parse_bundle(path: Path, content: bytes) -> Bundle:
    """Normalizes a file of CA certificates, and checks that `ssl` can load them. Raises UnusableFile."""
    try:
        pem = b"".join(_blocks(content, "CERTIFICATE"))
        trust(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), pem)
    except (ssl.SSLError, ValueError) as error:
        raise UnusableFile(path, "format", f"{path} is not a CA certificate: {reason_of(error)}") from None
    return Bundle(path, pem)


def parse_key_pair(path: Path, key_path: Path, certificate: bytes, key: bytes) -> KeyPair:
    """Normalizes a certificate chain and its private key, which may be in the same file. Raises UnusableFile.

    The leaf is the certificate that matches the key, wherever it is in the chain.
    """

    def unusable(culprit: Path, cause: str, reason: str) -> UnusableFile:
        what = f"{path} and {key_path} are not a certificate and its unencrypted key"
        return UnusableFile(culprit, cause, f"{what}: {reason}")

    try:
        chain = _blocks(certificate, "CERTIFICATE")
    except ValueError as error:
        raise unusable(path, "format", f"{path.name}: {error}") from None
    try:
        key = _blocks(key, "PRIVATE KEY")[0]
    except ValueError as error:
        raise unusable(key_path, "format", f"{key_path.name}: {error}") from None
    reasons = []
    for at, leaf in enumerate(chain):
        # The certificates before the leaf are its issuers in reverse order.
        pair = KeyPair(path, leaf, b"".join([leaf, *reversed(chain[:at]), *chain[at + 1 :]]), key)
        try:
            present(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), pair.chain, key)
        except ssl.SSLError as error:
            reasons.append(reason_of(error))
        else:
            return pair
    if b"ENCRYPTED" in key:
        raise unusable(key_path, "encrypted", "the key has a passphrase; remove it with: openssl pkey")
    # OpenSSL gives the last two reasons if the keys also differ in their type.
    if reasons[0] in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
        raise unusable(path, "key", "the certificate was issued for another key")
    raise unusable(path, "key", reasons[0])


def _blocks(content: bytes, kind: str) -> list[bytes]:
    """Returns the PEM blocks whose label ends in `kind`, without the text around them. Raises ValueError if none does.

    As in OpenSSL, a block begins at the start of a line. So a CA that was commented out stays untrusted.
    """
    if b"\0" in content and not content.startswith(_DER_STARTS):
        # Also if other blocks are readable: a CA that was appended in UTF-16 would silently be missing.
        raise ValueError("it is not UTF-8 text; save as UTF-8")
    # Byte order marks are removed everywhere, because concatenated files may each have one.
    text = content.replace(codecs.BOM_UTF8, b"")
    lines = iter(text.replace(b"----------BEGIN", b"-----\n-----BEGIN").splitlines())
    found: list[tuple[str, bytes]] = []
    for line in lines:
        if not (begin := _BEGIN.fullmatch(line.rstrip())):
            continue
        label = begin[1].decode()
        block, end = [begin[0]], b"-----END %s-----" % begin[1]
        while block[-1] != end:
            if (inner := next(lines, None)) is None:
                raise ValueError(f"its {label} block has no END line, so the file may be truncated")
            # Blank lines are dropped, except for the one that must follow the headers of an encrypted key.
            if inner.strip() or b":" in block[-1]:
                block.append(inner.strip())
        found.append((label, b"\n".join([*block, b""])))
    if wanted := [pem for label, pem in found if label.endswith(kind)]:
        return wanted
    if found:
        raise ValueError(f"it has no {kind} block, only {', '.join(dict.fromkeys(label for label, _ in found))}")
    if content.startswith(_DER_STARTS):
        raise ValueError("it is binary (DER or PKCS#12); convert it to PEM with openssl x509, pkey or pkcs12")
    raise ValueError(f"no line begins with -----BEGIN {kind}-----")


def reason_of(error: Exception) -> str:
    """Returns an error's text without the position in Python's source that `ssl` adds."""
    reason = getattr(error, "verify_message", None) or getattr(error, "reason", None)
    return reason or ("a PEM block is corrupt" if isinstance(error, ssl.SSLError) else str(error))


def trust(context: ssl.SSLContext, certificates: bytes) -> None:
    """Makes the context trust each PEM certificate, as gRPC does, even if it is no root. Raises ssl.SSLError."""
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    with system.private_file(certificates) as file:
        context.load_verify_locations(file)


def present(context: ssl.SSLContext, chain: bytes, key: bytes) -> None:
    """Makes the context present the PEM chain. Raises ssl.SSLError."""
    # `ssl` reads keys only from files.
    with system.private_file(chain) as chain_file, system.private_file(key) as key_file:
        # Without the empty password, OpenSSL would prompt on the terminal if the key is encrypted.
        context.load_cert_chain(chain_file, key_file, password="")
