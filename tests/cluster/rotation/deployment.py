"""A cluster from `raftsched cluster init`, with a model of which credentials are valid and which are retired."""

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import grpc
import pytest
from click.testing import CliRunner, Result

from raftsched.cli.main import main
from raftsched.cli.setup.directory import ClusterDirectory
from raftsched.client import SyncClient, TlsFiles
from raftsched.raft.peer_auth import PeerAuth, certificate_auth, secret_auth
from raftsched.raft.peer_connection import split_address
from tests.certificates import certificate_at, der_of
from tests.cluster.api import Api
from tests.cluster.commands import command
from tests.cluster.harness import WORKER_APP, Cluster
from tests.cluster.processes import HTTP_PORT_DISTANCE, Process
from tests.cluster.rotation import probes
from tests.cluster.rotation.load import Load
from tests.cluster.rotation.probes import KeyPair
from tests.cluster.run_log import DIRECTORY_VARIABLE
from tests.waiting import DEADLINE_S, until


@dataclass(slots=True)
class Holder:
    """The admin, the application or the workers, with the grant and the token that they use now."""

    role: str
    name: str
    token: str
    token_file: Path
    # The replaced tokens that are still valid.
    overlapping: list[str] = field(default_factory=list)

    @property
    def role_options(self) -> list[str]:
        return [f"--role={self.role}", *([] if self.role == "admin" else ["--namespace=default"])]

    def use(self, token: str) -> None:
        self.token = token
        replace_file(self.token_file, token.encode())


def replace_file(file: Path, content: bytes) -> None:
    new = file.with_name("new")
    new.write_bytes(content)
    new.replace(file)


class Deployment:
    """The processes and files, and the model. The steps change both, and `check` compares them.

    The nodes require client certificates, so that a retired CA can be refused. They leave the access mode to the
    cluster, so that it can change. Without `has_secret`, they authenticate each other with their certificates.
    """

    def __init__(self, cluster: Cluster, *, has_secret: bool) -> None:
        self.cluster = cluster
        self.files = ClusterDirectory(cluster.directory / "files")
        self.certs = self.files.authority.parent
        command("cluster", "init", self.files.path, *cluster.addresses.values())
        self.run_certs("issue", "client")
        self.holders: dict[str, Holder] = {}
        for name, role in (("admin", "admin"), ("application", "application"), ("workers", "worker")):
            self.holders[name] = Holder(role, name, "", self.files.path / f"{name}.token")
            self.holders[name].use(self.files.token(name))
        self.mode = "enforce"
        # The lines of the nodes' secret files: two during a rotation.
        self.secrets = [(self.node_directory(1) / "cluster.secret").read_text().strip()] if has_secret else []
        # Tokens and cluster secrets that were once valid, each with its form for the peer port.
        self.retired: dict[str, PeerAuth] = {}
        # Nodes' certificates from retired CAs. They were valid for clients too.
        self.retired_pairs: list[KeyPair] = []
        # The nodes that have a bad file, with that file's name. They must keep using its earlier content.
        self.spoiled: dict[int, str] = {}
        self._set_up_processes()

    def _set_up_processes(self) -> None:
        cluster, raftsched = self.cluster, [sys.executable, "-m", "raftsched.cli.main"]
        for number, name in ((number, f"node-{number}") for number in cluster.addresses):
            settings = self.files.settings_file(number)
            if not self.secrets:
                settings.write_text(settings.read_text().replace("cluster_secret_file", "# cluster_secret_file"))
            options = [f"--config={settings}", "--tls-require-client-certificate", "--no-auth-enforce"]
            log = cluster.directory / "logs" / f"{name}.log"
            cluster.nodes[number] = Process(name, [*raftsched, "node", *options], log, {})
        variables = self._variables("workers") | {DIRECTORY_VARIABLE: str(cluster.runs_directory)}
        log = cluster.directory / "logs" / "worker.log"
        cluster.workers["worker"] = Process("worker", [*raftsched, "worker", WORKER_APP], log, variables)

    @contextmanager
    def running(self) -> Iterator[Load]:
        """Starts the worker and the application together with the nodes, since their tokens must work at once."""
        for process in self.cluster.processes:
            process.start()
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("RAFTSCHED_TOKEN_FILE", str(self.holders["application"].token_file))
            credentials = TlsFiles(self.files.authority, self.certs / "client.pem", self.certs / "client.key")
            client = SyncClient(list(self.cluster.addresses.values()), credentials=credentials, timeout_s=DEADLINE_S)
        with closing(Load(self.cluster, client)) as self.load:
            self.reconnect()
            self.cluster.wait_serving()
            until(self._enforces, "the cluster has set its access mode")
            yield self.load

    def _enforces(self) -> bool:
        return probes.REFUSED in self.grant_names(1, ["no-such-token"])

    def _variables(self, holder: str) -> dict[str, str]:
        return {
            "RAFTSCHED_NODES": ",".join(self.cluster.addresses.values()),
            "RAFTSCHED_TLS_AUTHORITY": str(self.files.authority),
            "RAFTSCHED_TLS_CERTIFICATE": str(self.certs / "client.pem"),
            "RAFTSCHED_TLS_KEY": str(self.certs / "client.key"),
            "RAFTSCHED_TOKEN_FILE": str(self.holders[holder].token_file),
        }

    # --- the operator's actions

    def node_directory(self, number: int) -> Path:
        return self.files.settings_file(number).parent

    def run_certs(self, *arguments: str) -> None:
        command("certs", *arguments, f"--dir={self.certs}")

    def run_as_admin(self, *arguments: str, succeeds: bool = True) -> Result:
        result = CliRunner().invoke(main, [f"--timeout={DEADLINE_S:.0f}s", *arguments], env=self._variables("admin"))
        assert (result.exit_code == 0) == succeeds, f"{arguments}: {result.output}\n{result.exception!r}"
        return result

    def reconnect(self) -> None:
        """Connects the harness with the present certificate. Each call sends the admin's present token."""
        tls = KeyPair.read(self.certs, "client").credentials(self.files.authority)
        admin = self.holders["admin"]
        token = grpc.metadata_call_credentials(lambda _, send: send([("authorization", f"Bearer {admin.token}")], None))
        self.cluster.api.close()
        self.cluster.api = Api(list(self.cluster.addresses.values()), grpc.composite_channel_credentials(tls, token))

    def deploy(self, number: int) -> None:
        """Gives a node the present certificates and secrets, and waits until it uses them."""
        directory, address = self.node_directory(number), self.cluster.addresses[number]
        for name in ("authority.pem", f"node-{number}.key", f"node-{number}.pem"):
            replace_file(directory / name, (self.certs / name).read_bytes())
        replace_file(directory / "cluster.secret", "\n".join(self.secrets).encode())
        self.spoiled.pop(number, None)
        self.reload(number)
        until(lambda: self._serves_own_certificate(number), f"node {number} serves its new certificate")
        until(lambda: not self.file_warnings(number), f"node {number} warns of no file")
        for auth in self._peer_auth_methods(number):
            until(lambda auth=auth: probes.authenticates_as_peer(address, auth), f"node {number} admits its peers")

    def reload(self, number: int) -> None:
        os.kill(self.cluster.nodes[number].pid, signal.SIGHUP)

    def retire(self, *secrets: str) -> None:
        self.retired |= {secret: secret_auth(secret) for secret in secrets}

    # --- observations

    def grant_names(self, number: int, tokens: list[str], own: KeyPair | None = None) -> list[str]:
        own = own or KeyPair.read(self.certs, "client")
        return probes.grant_names(self.cluster.addresses[number], self.files.authority, own, tokens)

    def file_warnings(self, number: int) -> str:
        """Returns the warnings in a node's status that name one of its files."""
        status = until(lambda: self.cluster.status(number), f"node {number} responds")
        return "\n".join(warning for warning in status.warnings if str(self.node_directory(number)) in warning)

    def admits_certificate(self, number: int, pair: KeyPair) -> bool:
        """Whether the client port or the peer port accepts the certificate. The HTTP port asks for none."""
        auth = certificate_auth(pair.certificate, pair.key, self.files.authority.read_bytes())
        return probes.authenticates_as_peer(self.cluster.addresses[number], auth) or (
            self.grant_names(number, [self.holders["admin"].token], pair) != [probes.UNAVAILABLE]
        )

    def _serves_own_certificate(self, number: int) -> bool:
        port = split_address(self.cluster.addresses[number])[1]
        served = {certificate_at(one) for one in (port, port + HTTP_PORT_DISTANCE)}
        return served == {der_of(self.certs / f"node-{number}.pem")}

    def _peer_auth_methods(self, number: int) -> list[PeerAuth]:
        if self.secrets:
            return [secret_auth(secret) for secret in self.secrets]
        own = KeyPair.read(self.certs, f"node-{number}")
        return [certificate_auth(own.certificate, own.key, self.files.authority.read_bytes())]

    def check(self) -> None:
        """Asserts that jobs run, and that every port admits the valid credentials and refuses the retired ones."""
        with self.load.running_a_new_job():
            self._check_ports()

    def _check_ports(self) -> None:
        valid = {token: one.name for one in self.holders.values() for token in (one.token, *one.overlapping)}
        refusal = probes.REFUSED if self.mode == "enforce" else probes.NO_GRANT
        expected = valid | dict.fromkeys(self.retired, refusal)
        for number, address in self.cluster.addresses.items():
            # A node may be unavailable during an election. Any other result must be right at the first attempt.
            names = until(
                lambda number=number: (
                    probes.UNAVAILABLE not in (found := self.grant_names(number, [*expected])) and found
                ),
                f"node {number} responds at its client port",
            )
            assert names == list(expected.values()), f"the client port of node {number}: {names}"
            statuses = probes.http_statuses(address, self.files.authority, [self.holders["admin"].token, *self.retired])
            assert statuses == [200] + [401] * len(self.retired), f"the HTTP port of node {number}: {statuses}"
            assert all(probes.authenticates_as_peer(address, auth) for auth in self._peer_auth_methods(number))
            assert not any(probes.authenticates_as_peer(address, auth) for auth in self.retired.values())
            assert not any(self.admits_certificate(number, pair) for pair in self.retired_pairs)
            assert self._serves_own_certificate(number)
            warnings = self.file_warnings(number)
            assert self.spoiled[number] in warnings if number in self.spoiled else not warnings, warnings
