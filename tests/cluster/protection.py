"""The files and tokens of a cluster with every protection: TLS on all ports, the cluster secret, and enforced roles."""

from collections.abc import Iterable
from pathlib import Path

import grpc

from raftsched.client import Role, SyncClient, TlsFiles
from tests.cluster.commands import command


class Protection:
    """Writes its files to `directory`. All nodes share one certificate, for 127.0.0.1."""

    def __init__(self, directory: Path) -> None:
        command("certs", "init", f"--dir={directory}")
        command("certs", "issue", "node", "--host=127.0.0.1", f"--dir={directory}")
        self.authority = directory / "authority.pem"
        self.admin_token, self.cluster_secret = (command("certs", "secret").output.strip() for _ in range(2))
        (directory / "admin.token").write_text(self.admin_token)
        (directory / "cluster.secret").write_text(self.cluster_secret)
        self.node_options = [
            *(f"--{port}-certificate={directory / 'node.pem'}" for port in ("tls", "http")),
            *(f"--{port}-key={directory / 'node.key'}" for port in ("tls", "http")),
            f"--tls-authority={self.authority}",
            "--no-tls-require-client-certificate",
            f"--cluster-secret-file={directory / 'cluster.secret'}",
            f"--auth-admin-token-file={directory / 'admin.token'}",
            "--auth-enforce",
        ]
        # `make_tokens` creates these tokens in the cluster. Unlike the admin token from the file, they have limits.
        self.client_token = self.worker_token = ""

    def admin_credentials(self) -> grpc.ChannelCredentials:
        tls = grpc.ssl_channel_credentials(self.authority.read_bytes())
        return grpc.composite_channel_credentials(tls, grpc.access_token_call_credentials(self.admin_token))

    def make_tokens(self, addresses: Iterable[str]) -> None:
        with SyncClient(list(addresses), credentials=TlsFiles(self.authority), token=self.admin_token) as client:
            self.client_token = client.create_token("client", Role.ADMIN).token
            self.worker_token = client.create_token("workers", Role.WORKER, queues=["*"]).token

    def environment(self, token: str) -> dict[str, str]:
        return {"RAFTSCHED_TLS_AUTHORITY": str(self.authority), "RAFTSCHED_TOKEN": token}
