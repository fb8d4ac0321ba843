"""Starts, probes and stops a cluster of node and worker processes on this machine, for `dev` and `demo`."""

import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Self, TypeVar

from raftsched.cli.local.processes import Child, node_arguments, stop_children, taken_port
from raftsched.cli.node.settings import SettingsError, node_config, read_settings_file
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.setup.directory import ADMIN, APPLICATION, WORKERS, ClusterDirectory
from raftsched.client import NO_TLS, ClusterStatus, NodeHealth, SyncClient, TlsFiles
from raftsched.client.errors import RaftschedError, Unauthenticated
from raftsched.node.http_settings import is_loopback
from raftsched.raft.peer_connection import split_address
from raftsched.v1.access_pb2 import ROLE_APPLICATION

T = TypeVar("T")

_POLL_S = 0.1
# The timeout of one status call. A node that is busy for longer is asked again at the next poll.
_PROBE_TIMEOUT_S = 1.0
# The grace period of a stop. It applies first to the workers, and then again to the nodes.
STOP_GRACE_S = 20.0


class WaitTimedOut(Exception):
    """A wait timed out. The message says for what."""


class PortTaken(Exception):
    """A port that a node needs is in use. The message names the port."""


class PortMismatch(Exception):
    """The directory contains a cluster that was created with different ports, given in `ports`."""

    def __init__(self, directory: Path, ports: Sequence[int]) -> None:
        self.ports = ports
        super().__init__(f"the nodes in {directory} know each other by the ports {', '.join(map(str, ports))}")


class ProcessCluster:
    """The processes of nodes 1 to n and of their workers, which keep their logs in `directory`.

    `stop` shuts the processes down gracefully. Leaving the `with` block kills any that remain, which loses nothing,
    since every committed change is on disk.
    """

    def __init__(
        self,
        directory: Path,
        cluster_id: str,
        addresses: Mapping[int, str],
        arguments: Callable[[int], Sequence[str]],
        probe: SyncClient,
    ) -> None:
        """`arguments` returns the arguments of `raftsched` that start a node. `probe` reads the nodes' status."""
        self.directory = directory
        self._cluster_id = cluster_id
        self.addresses = dict(addresses)
        alone = ["--new-cluster"] if len(addresses) == 1 else []
        self.nodes = {
            number: Child(f"node {number}", [*arguments(number), *alone], directory / "logs" / f"node-{number}.log")
            for number in addresses
        }
        self.workers: list[Child] = []
        self._probe = probe

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for child in (*self.workers, *self.nodes.values()):
            if child.alive:
                child.kill()
        self._probe.close()

    def start_nodes(self) -> None:
        """Starts all nodes without waiting for them. Raises PortTaken."""
        self._check_ports()
        for node in self.nodes.values():
            node.start()

    def _check_ports(self) -> None:
        for number, address in self.addresses.items():
            if (port := taken_port(address)) is not None:
                host = address.rpartition(":")[0]
                raise PortTaken(f"node {number} cannot listen on {host}:{port}: another process uses that port")

    def start_worker(self, name: str, arguments: Sequence[str], environment: dict[str, str] | None = None) -> Child:
        """Starts `raftsched worker` with these arguments and every node's address."""
        command = ["worker", *arguments]
        for address in self.addresses.values():
            command += ["--node", address]
        worker = Child(name, command, self.directory / "logs" / f"{name.replace(' ', '-')}.log", environment)
        worker.start()
        self.workers.append(worker)
        return worker

    def status(self, number: int) -> ClusterStatus | None:
        """Returns a node's status, or None if the node does not respond. Raises Unauthenticated."""
        if not self.nodes[number].alive:
            return None
        try:
            response = self._probe.status(self.addresses[number])
        except Unauthenticated:
            raise
        except RaftschedError:
            return None
        # A node of another cluster may have taken the port.
        return response if response.cluster_id == self._cluster_id else None

    def statuses(self) -> dict[int, ClusterStatus]:
        """Returns the status of each node that responds, by node id."""
        statuses = {number: self.status(number) for number in self.nodes}
        return {number: response for number, response in statuses.items() if response is not None}

    def http_urls(self) -> list[str]:
        """Returns the URL of each node that responds and has an HTTP port."""
        own = (node for number, response in self.statuses().items() for node in response.nodes if node.id == number)
        return [node.http_url for node in own if node.http_url]

    def leader(self) -> int | None:
        """Returns the leader that a majority of all nodes agrees on, or None."""
        named = [response.leader for response in self.statuses().values() if response.has_quorum and response.leader]
        for number in set(named):
            if named.count(number) * 2 > len(self.nodes):
                return number
        return None

    def serving(self) -> bool:
        """Whether every node is SERVING and all agree on the leader."""
        statuses = self.statuses().values()
        return (
            len(statuses) == len(self.nodes)
            and all(response.health == NodeHealth.SERVING for response in statuses)
            and len({response.leader for response in statuses}) == 1
        )

    def wait_for(self, condition: Callable[[], T | None], within_s: float, what: str) -> T:
        """Polls `condition` until it returns a true value, and returns that value.

        Raises WaitTimedOut, with `what` in its message, after `within_s`. Raises ProcessEnded if a process dies
        meanwhile.
        """
        deadline_s = time.monotonic() + within_s
        while True:
            self.check()
            response = condition()
            if response:
                return response
            if time.monotonic() > deadline_s:
                raise WaitTimedOut(
                    f"{what} took longer than {within_s:.0f} s; the logs are in {self.directory / 'logs'}"
                )
            time.sleep(_POLL_S)

    def check(self) -> None:
        """Raises ProcessEnded if a node or worker has exited without being killed through `Child.kill`."""
        for child in (*self.nodes.values(), *self.workers):
            child.check()

    def stop(self) -> list[str]:
        """Drains the workers, then the nodes. Returns a message for each process that did not exit cleanly."""
        problems = stop_children([worker for worker in self.workers if worker.alive], STOP_GRACE_S)
        return problems + stop_children([node for node in self.nodes.values() if node.alive], STOP_GRACE_S)


class LocalCluster(ProcessCluster):
    """An open cluster, whose nodes listen on `ports` of 127.0.0.1 and keep their data in `directory`."""

    def __init__(self, directory: Path, ports: Sequence[int], name: str, node_options: Sequence[str] = ()) -> None:
        self._ports = list(ports)
        cluster_id = _cluster_id(directory, name)
        addresses = {number: f"127.0.0.1:{port}" for number, port in enumerate(ports, start=1)}

        def arguments(number: int) -> list[str]:
            return [*node_arguments(number, addresses, directory / f"node-{number}", cluster_id), *node_options]

        probe = SyncClient(list(addresses.values()), timeout_s=_PROBE_TIMEOUT_S, credentials=NO_TLS)
        super().__init__(directory, cluster_id, addresses, arguments, probe)

    def _check_ports(self) -> None:
        """Raises PortMismatch if the cluster was created with other ports, and PortTaken if a port is in use."""
        record = self.directory / "ports"
        begun_with = [int(port) for port in record.read_text().split()] if record.exists() else self._ports
        if begun_with != self._ports:
            raise PortMismatch(self.directory, begun_with)
        super()._check_ports()
        # The ports are recorded only for a new cluster. If the directory has nodes but no record, they may have been
        # created with other ports, and recording the present ones could be wrong.
        if not any(self.directory.glob("node-*")):
            record.write_text(" ".join(map(str, self._ports)) + "\n")


class ProtectedCluster(ProcessCluster):
    """The cluster in a directory that `raftsched cluster init` wrote. Raises Failure, InvalidField and OSError."""

    def __init__(self, files: ClusterDirectory, node_options: Sequence[str] = ()) -> None:
        self.files = files
        try:
            config = node_config(read_settings_file(files.settings_file(1)))
        except SettingsError as error:
            raise Failure(f"node 1: {error}", exit_code=USAGE) from error
        addresses = dict(config.peers)
        if remote := [one for one in addresses.values() if not is_loopback(split_address(one)[0])]:
            raise Failure(
                f"the nodes in {files.path} are meant for other machines, such as {remote[0]}",
                exit_code=USAGE,
                advice="start each on its machine with raftsched node --config node.toml, or choose another --data",
            )

        def arguments(number: int) -> list[str]:
            return ["node", "--config", str(files.settings_file(number)), *node_options]

        credentials, token = TlsFiles(files.authority), files.token(ADMIN)
        probe = SyncClient(list(addresses.values()), timeout_s=_PROBE_TIMEOUT_S, credentials=credentials, token=token)
        # False for a directory in which earlier releases gave the application the role editor.
        self._application_may_run_jobs = any(one.grant.role == ROLE_APPLICATION for one in config.auth.initial_grants)
        # The environment file that each worker has its token from, by the worker's name.
        self.token_files: dict[str, Path] = {}
        super().__init__(files.path, config.cluster_id, addresses, arguments, probe)

    def start_worker(self, name: str, arguments: Sequence[str], environment: dict[str, str] | None = None) -> Child:
        # Shell commands get no right to create jobs.
        holder = APPLICATION if "--shell" not in arguments and self._application_may_run_jobs else WORKERS
        self.token_files[name] = self.files.environment_file(holder)
        access = {"RAFTSCHED_TLS_AUTHORITY": str(self.files.authority), "RAFTSCHED_TOKEN": self.files.token(holder)}
        return super().start_worker(name, arguments, access | (environment or {}))


def _cluster_id(directory: Path, name: str) -> str:
    """Returns the directory's cluster id, generating a random one on first use.

    The id is unique so that the nodes of two local clusters reject each other.
    """
    file = directory / "cluster-id"
    if not file.exists():
        directory.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{name}-{secrets.token_hex(4)}\n")
    return file.read_text().strip()
