"""Creates a CA and its certificates for tests, with `raftsched certs` or, for unusual ones, directly."""

import socket
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from click.testing import CliRunner, Result
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from raftsched.cli.certs import signing
from raftsched.cli.main import main
from raftsched.node.config import TlsFiles
from tests.waiting import DEADLINE_S

SERVER, CLIENT = x509.OID_SERVER_AUTH, x509.OID_CLIENT_AUTH


class Issued:
    """A key and its certificate, which is a CA's if it has no `uses`. `valid_s` counts from now."""

    def __init__(
        self,
        name: str,
        issuer: "Issued | None" = None,
        uses: list[x509.ObjectIdentifier] | None = None,
        *,
        host: str = "127.0.0.1",
        valid_s: tuple[int, int] = (-3_600, 90 * 86_400),
        key: Any = None,
    ) -> None:
        self.name, self.key = signing.subject(name), key or signing.new_key()
        issuer = issuer or self
        span = (datetime.now(UTC) + timedelta(seconds=one) for one in valid_s)
        builder = x509.CertificateBuilder(
            issuer.name, self.name, self.key.public_key(), x509.random_serial_number(), *span
        )
        builder = builder.add_extension(x509.BasicConstraints(not uses, None), critical=True)
        if uses:
            builder = builder.add_extension(x509.ExtendedKeyUsage(uses), critical=False)
            builder = builder.add_extension(x509.SubjectAlternativeName([signing.host_name(host)]), critical=False)
        pem = serialization.Encoding.PEM
        self.pem = builder.sign(issuer.key, hashes.SHA256()).public_bytes(pem)
        self.key_pem = self.key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


class Certs:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.authority = directory / "authority.pem"
        self.do("init")

    def run(self, *arguments: str) -> Result:
        return CliRunner().invoke(main, ["certs", *arguments, f"--dir={self.directory}"])

    def do(self, *arguments: str) -> str:
        result = self.run(*arguments)
        assert result.exit_code == 0, result.output
        return result.stdout

    def issue(self, name: str, *options: str) -> TlsFiles:
        self.do("issue", name, *options)
        return TlsFiles(self.directory / f"{name}.pem", self.directory / f"{name}.key", self.authority)

    def node(self, name: str = "node", *options: str) -> TlsFiles:
        return self.issue(name, "--host=127.0.0.1", *options)


def variables_of(files: TlsFiles) -> dict[str, str]:
    return {f"RAFTSCHED_TLS_{part.upper()}": str(getattr(files, part)) for part in ("certificate", "key", "authority")}


def der_of(certificate: Path) -> bytes:
    return ssl.PEM_cert_to_DER_cert(certificate.read_text())


def certificate_at(port: int) -> bytes | None:
    """Returns the certificate of a local port. In TLS 1.3 the server sends it before it checks the client's."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2", "http/1.1"])
    with socket.create_connection(("127.0.0.1", port), DEADLINE_S) as plain, context.wrap_socket(plain) as connected:
        return connected.getpeercert(binary_form=True)
