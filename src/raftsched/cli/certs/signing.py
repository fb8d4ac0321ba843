"""Builds and signs the X.509 certificates of `raftsched certs`.

The certificates follow RFC 5280 closely enough for OpenSSL's strict verification, which Python 3.13 enables by default.
"""

import re
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes, CertificatePublicKeyTypes

# A new certificate must also work on a machine whose clock is behind.
_BACKDATED = timedelta(hours=1)
_HOST_NAME = re.compile(r"(?=.{1,253}$)(\*\.)?([\w-]{1,63}\.)*(?!\d+$)[\w-]{1,63}", re.ASCII)


@dataclass(frozen=True, slots=True)
class CertificateRequest:
    """The content of a certificate to sign.

    Only a certificate with `is_node` is valid for TLS server authentication.
    """

    subject: x509.Name
    public_key: CertificatePublicKeyTypes
    hosts: Sequence[x509.GeneralName]
    is_node: bool


@dataclass(frozen=True, slots=True)
class SigningCa:
    """A CA's certificate together with its private key."""

    certificate: x509.Certificate
    key: CertificateIssuerPrivateKeyTypes

    def sign(self, request: CertificateRequest, days: int) -> x509.Certificate:
        """Returns a certificate that expires after `days`, or together with the CA if that is sooner."""
        now = datetime.now(UTC)
        end = min(now + timedelta(days=days), self.certificate.not_valid_after_utc)
        own_id = _extensions(self.certificate).get(x509.SubjectKeyIdentifier)
        uses = [x509.OID_SERVER_AUTH, x509.OID_CLIENT_AUTH] if request.is_node else [x509.OID_CLIENT_AUTH]
        builder = (
            _builder(self.certificate.subject, request.subject, request.public_key, now, end, is_ca=False)
            .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own_id)
                if isinstance(own_id, x509.SubjectKeyIdentifier)
                else x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()),
                critical=False,
            )
        )
        if request.hosts:
            builder = builder.add_extension(x509.SubjectAlternativeName(request.hosts), critical=not request.subject)
        has_own_hash = isinstance(self.key, ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey)
        return builder.sign(self.key, None if has_own_hash else hashes.SHA256())


def new_key() -> ec.EllipticCurvePrivateKey:
    """Generates a P-256 key, which every gRPC implementation and every browser accepts."""
    return ec.generate_private_key(ec.SECP256R1())


def new_ca(days: int) -> SigningCa:
    """Creates a self-signed CA that is valid for `days`."""
    key, now = new_key(), datetime.now(UTC)
    # gRPC looks up an issuer by name, so two CAs in one bundle need different names.
    name = subject(f"raftsched authority {secrets.token_hex(4)}")
    builder = _builder(name, name, key.public_key(), now, now + timedelta(days=days), is_ca=True)
    return SigningCa(builder.sign(key, hashes.SHA256()), key)


def subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.OID_COMMON_NAME, name)])


def host_name(text: str) -> x509.GeneralName:
    """Converts an IP address or host name to a subject alternative name. Raises ValueError for any other text."""
    try:
        return x509.IPAddress(ip_address(text.removeprefix("[").removesuffix("]")))
    except ValueError:
        if not _HOST_NAME.fullmatch(name := text.lower().removesuffix(".")):
            raise ValueError(
                f"{text!r} is not an IP address or a host name in ASCII without a port, such as node-1.example.org"
            ) from None
        return x509.DNSName(name)


def request_of(certificate: x509.Certificate) -> CertificateRequest:
    """Returns the request that reproduces an existing certificate's subject, key and hosts, for a renewal."""
    extensions = _extensions(certificate)
    hosts, uses = extensions.get(x509.SubjectAlternativeName), extensions.get(x509.ExtendedKeyUsage)
    names = list(hosts) if isinstance(hosts, x509.SubjectAlternativeName) else []
    may_serve = not isinstance(uses, x509.ExtendedKeyUsage) or x509.OID_SERVER_AUTH in uses
    return CertificateRequest(certificate.subject, certificate.public_key(), names, is_node=bool(names) and may_serve)


def is_signed_by(certificate: x509.Certificate, cas: Sequence[x509.Certificate]) -> bool:
    for ca in cas:
        try:
            certificate.verify_directly_issued_by(ca)
        except (ValueError, TypeError, InvalidSignature):
            continue
        return True
    return False


def _extensions(certificate: x509.Certificate) -> dict[type, x509.ExtensionType]:
    return {type(one.value): one.value for one in certificate.extensions}


def _builder(
    issuer: x509.Name,
    name: x509.Name,
    key: CertificatePublicKeyTypes,
    now: datetime,
    end: datetime,
    *,
    is_ca: bool,
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=not is_ca,
        key_encipherment=isinstance(key, rsa.RSAPublicKey),
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder(issuer, name, key, x509.random_serial_number(), now - _BACKDATED, end)
        .add_extension(x509.BasicConstraints(is_ca, 0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )
