"""The addresses and certificates of a cluster that requires TLS."""

from dataclasses import dataclass
from pathlib import Path

from click.testing import CliRunner

from raftsched.cli.main import main


@dataclass
class SecuredCluster:
    nodes: list[str]
    certs: Path

    def make_certificates(self) -> None:
        for arguments in ("init", "issue node --host 127.0.0.1", "issue program"):
            done = CliRunner().invoke(main, ["certs", *arguments.split(), f"--dir={self.certs}"])
            assert done.exit_code == 0, done.output

    def tls(self, name: str = "program") -> dict[str, str]:
        files = {"AUTHORITY": "authority.pem", "CERTIFICATE": f"{name}.pem", "KEY": f"{name}.key"}
        return {f"RAFTSCHED_TLS_{kind}": str(self.certs / file) for kind, file in files.items()}
