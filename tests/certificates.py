"""Creates a CA and its certificates for tests, with `raftsched certs`."""

import ssl
from pathlib import Path

from click.testing import CliRunner, Result

from raftsched.cli.main import main
from raftsched.node.config import TlsFiles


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
