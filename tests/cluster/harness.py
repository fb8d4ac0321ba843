"""Runs a cluster of real node and worker processes on this machine, for tests and benchmarks to control and query."""

import json
import shutil
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from raftsched.raft.peer_connection import peer_address
from raftsched.v1 import cluster_pb2, job_pb2
from tests.checker import Run
from tests.cluster.api import Api, Node
from tests.cluster.links import Links
from tests.cluster.namespaces import Namespaces
from tests.cluster.processes import Process, free_ports, now_ms
from tests.cluster.protection import Protection
from tests.cluster.run_log import DIRECTORY_VARIABLE, RunReader
from tests.waiting import until

WORKER_APP = "tests.cluster.handlers:app"

# This is shorter than the default of ten seconds, to keep tests quick, but still longer than an election.
SESSION_TTL_MS = 3_000


@dataclass(frozen=True, slots=True)
class Machine:
    """The settings that imitate a separate machine for a node: its disk, its environment and its interpreter."""

    data_dir: Path | None = None
    environment: Mapping[str, str] = field(default_factory=dict)
    python: str = sys.executable


DEFAULT_MACHINE = Machine()


class Cluster:
    """A set of node processes, numbered from 1, and their workers.

    The cluster writes its files below `directory`, and `close` kills every process that it started. `breakable_links`
    sends Raft traffic through proxies (links.py), `namespaces` gives each node a network namespace (namespaces.py), and
    `protected` turns on TLS, the cluster secret and roles (protection.py).
    """

    def __init__(
        self,
        directory: Path,
        *,
        nodes: int = 3,
        session_ttl_ms: int = SESSION_TTL_MS,
        log_keep_entries: int | None = None,
        drain_grace_s: int | None = None,
        disk_reserve: str | None = None,
        verify_every: str | None = None,
        worker_app: str = WORKER_APP,
        breakable_links: bool = False,
        namespaces: bool = False,
        protected: bool = False,
        machines: Mapping[int, Machine] | None = None,
    ) -> None:
        self.directory = directory
        self._machines = dict(machines or {})
        self.runs_directory = directory / "runs"
        self.runs_directory.mkdir(parents=True)
        self._run_reader = RunReader(self.runs_directory)
        numbers = range(1, nodes + 1)
        self._namespaces = Namespaces(numbers) if namespaces else None
        if self._namespaces is None:
            self.addresses = {
                number: f"127.0.0.1:{port}" for number, port in zip(numbers, free_ports(nodes), strict=True)
            }
        else:
            self.addresses = self._namespaces.addresses
        self._links = Links(peer_ports(self.addresses)) if breakable_links else None
        self.protection = Protection(directory / "secrets") if protected else None
        self.api = Api(list(self.addresses.values()), self.protection and self.protection.admin_credentials())
        self._worker_app = worker_app
        self.workers: dict[str, Process] = {}
        self._settings: dict[str, object] = {"session_ttl": f"{session_ttl_ms}ms"}
        if log_keep_entries is not None:
            self._settings["log_keep_entries"] = log_keep_entries
        if drain_grace_s is not None:
            self._settings["drain_grace"] = f"{drain_grace_s}s"
        if disk_reserve is not None:
            self._settings["disk_reserve"] = disk_reserve
        if verify_every is not None:
            self._settings["verify_every"] = verify_every
        self.nodes = {number: self._node(number, self._machine(number).python) for number in self.addresses}
        # The nodes that were removed from the cluster. Their processes may still run.
        self.former_nodes: dict[int, Process] = {}
        # Every digest that a node has reported, by applied index.
        self._digests: dict[int, str] = {}

    def _node(self, number: int, python: str = sys.executable) -> Process:
        own = {"node_id": number, "data_dir": str(self.data_dir(number)), "listen": self.addresses[number]}
        lines = [f"{key} = {json.dumps(value)}" for key, value in {**own, **self._settings}.items()]
        lines += ["[peers]", *(f'{peer} = "{address}"' for peer, address in self.addresses.items())]
        if self._links is not None:
            others = [peer for peer in self.addresses if peer != number]
            lines += ["[routes]", *(f'{peer} = "{self._links.address(number, peer)}"' for peer in others)]
        config = self.directory / f"node-{number}.toml"
        config.write_text("\n".join(lines) + "\n")
        command = [python, "-m", "raftsched.cli.main", "node", f"--config={config}"]
        if self.protection is not None:
            command += self.protection.node_options
        if self._namespaces is not None:
            command = [*self._namespaces.enter(number), *command]
        environment = self._machine(number).environment
        if self.protection is None:
            # Earlier releases would refuse the option or the key, but they ignore the variable.
            environment = {"RAFTSCHED_INSECURE": "true", **environment}
        if len(self.addresses) == 1:
            # An empty single node would otherwise wait before it bootstraps. Releases without the variable ignore it.
            environment = {"RAFTSCHED_NEW_CLUSTER": "true", **environment}
        return Process(f"node-{number}", command, self.directory / "logs" / f"node-{number}.log", environment)

    def _machine(self, number: int) -> Machine:
        return self._machines.get(number, DEFAULT_MACHINE)

    @property
    def links(self) -> Links:
        """The proxies between the nodes. Needs `breakable_links=True`."""
        assert self._links is not None
        return self._links

    @property
    def namespaces(self) -> Namespaces:
        """The nodes' network namespaces. Needs `namespaces=True`."""
        assert self._namespaces is not None
        return self._namespaces

    def data_dir(self, number: int) -> Path:
        return self._machine(number).data_dir or self.directory / f"node-{number}"

    def empty_data_dir(self, number: int) -> None:
        """Deletes a stopped node's data, as if its disk had been replaced."""
        assert not self.nodes[number].alive
        shutil.rmtree(self.data_dir(number))

    def start_joining(self, python: str = sys.executable) -> int:
        """Starts a new node that has the present nodes as peers, and returns its number. The test must still add it."""
        number = max(self.addresses) + 1
        if self._namespaces is None:
            self.addresses[number] = f"127.0.0.1:{free_ports(1)[0]}"
        else:
            self.addresses[number] = self._namespaces.add(number)
        self.api.add(self.addresses[number])
        self.nodes[number] = self._node(number, python)
        self.nodes[number].start()
        return number

    def exclude(self, number: int) -> None:
        """Excludes a removed node from later calls and checks. Its process keeps running."""
        del self.addresses[number]
        self.former_nodes[number] = self.nodes.pop(number)
        self.node(number).exclude()

    @property
    def processes(self) -> list[Process]:
        return [*self.nodes.values(), *self.former_nodes.values(), *self.workers.values()]

    def start(self) -> "Cluster":
        for node in self.nodes.values():
            node.start()
        self.wait_serving()
        if self.protection is not None:
            self.protection.make_tokens(self.addresses.values())
        return self

    @contextmanager
    def running(self) -> Iterator["Cluster"]:
        """Runs the cluster during a `with` block, and asserts afterwards that the nodes' digests are equal."""
        with closing(self):
            yield self.start()
            self.wait_equal_digests()

    def close(self) -> None:
        for process in self.processes:
            process.kill()
        self.api.close()
        if self._links is not None:
            self._links.close()
        if self._namespaces is not None:
            self._namespaces.close()

    def start_worker(
        self,
        name: str,
        *options: str,
        environment: Mapping[str, str] | None = None,
        addresses: Sequence[str] | None = None,
        python: str = sys.executable,
    ) -> Process:
        """Starts a worker and returns it once it has a session. It connects to `addresses`, by default to all nodes."""
        command = [python, "-m", "raftsched.cli.main", "worker", self._worker_app, f"--name={name}", *options]
        command += [f"--node={address}" for address in addresses or self.addresses.values()]
        return self.start_worker_program(name, command, environment)

    def start_worker_program(
        self, name: str, command: Sequence[str], environment: Mapping[str, str] | None = None
    ) -> Process:
        """Starts a program whose worker has this name, and returns it once it has a session."""
        access = self.protection.environment(self.protection.worker_token) if self.protection else {}
        environment = {**access, **(environment or {}), DIRECTORY_VARIABLE: str(self.runs_directory)}
        worker = Process(name, command, self.directory / "logs" / f"{name}.log", environment)
        self.workers[name] = worker
        worker.start()
        until(
            lambda: worker.require_alive() or name in self.worker_names(),  # type: ignore[func-returns-value]
            f"{name} has a session",
        )
        return worker

    # The methods below query the cluster, and wait for conditions.

    def node(self, number: int) -> Node:
        return self.api.nodes[number - 1]

    def status(self, number: int) -> cluster_pb2.GetStatusResponse | None:
        return self.node(number).status() if self.nodes[number].is_responsive else None

    def http_url(self, number: int) -> str:
        """The URL of a running node's HTTP port, without a slash at the end."""
        status = until(lambda: self.status(number), f"node {number} responds")
        return next(node.http_url for node in status.nodes if node.id == number)

    def statuses(self) -> dict[int, cluster_pb2.GetStatusResponse]:
        """Returns the status of each node that responds.

        Raises AssertionError if a node has diverged, or if two different digests were ever reported for one index.
        """
        statuses = {number: status for number in self.nodes if (status := self.status(number)) is not None}
        for number, status in statuses.items():
            known = self._digests.setdefault(status.applied_index, status.state_digest)
            assert known == status.state_digest, f"node {number} differs at index {status.applied_index}"
            assert status.health != cluster_pb2.NODE_HEALTH_DIVERGED, f"node {number} says it has diverged"
        return statuses

    def leader(self) -> int:
        """Waits for a leader with a quorum, and returns its number. Of several claims, the highest term wins."""

        def find() -> int | None:
            claims = [
                (status.term, number)
                for number, status in self.statuses().items()
                if status.leader == number and status.has_quorum
            ]
            return max(claims)[1] if claims else None

        return until(find, "a leader")

    def wait_other_leader(self, than: int) -> int:
        """Waits until a node other than `than` leads, and returns its number."""
        return until(lambda: leader if (leader := self.leader()) != than else None, f"a leader other than {than}")

    def wait_serving(self, numbers: Sequence[int] | None = None, deadline_s: float = 40.0) -> None:
        """Waits until these nodes (all by default) serve and follow one leader."""
        wanted = list(numbers or self.nodes)

        def serving() -> bool:
            for number in wanted:
                self.nodes[number].require_alive()
            statuses = self.statuses()
            wanted_statuses = [statuses[number] for number in wanted if number in statuses]
            return (
                len(wanted_statuses) == len(wanted)
                and all(status.health == cluster_pb2.NODE_HEALTH_SERVING for status in wanted_statuses)
                and len({status.leader for status in wanted_statuses} - {0}) == 1
            )

        until(serving, f"nodes {wanted} serve", deadline_s)

    def worker_names(self) -> set[str]:
        return {worker.name for status in self.statuses().values() for worker in status.workers}

    def wait_equal_digests(self) -> None:
        """Waits until all nodes have the same applied index, and asserts that their digests are equal."""

        def equal() -> bool:
            for process in self.nodes.values():
                process.require_alive()
            statuses = self.statuses().values()
            return len(statuses) == len(self.nodes) and len({status.applied_index for status in statuses}) == 1

        until(equal, "all nodes have applied the same index")

    def commit_states(self) -> None:
        """Makes every node commit its applied entries to the state's LMDB file, by sending it a linearizable read."""
        for number in self.nodes:
            read = job_pb2.ReadOptions(linearizable=True)
            self.node(number).jobs.ListJobs(job_pb2.ListJobsRequest(page_size=1, read=read), timeout=10.0)

    def wait_caught_up(self) -> None:
        """Waits until every due occurrence has fired."""

        def caught_up() -> bool:
            status = self.statuses().get(self.leader())
            return status is not None and not _is_behind(status)

        until(caught_up, "what is due has fired")

    def wait_drained(self, deadline_s: float = 60.0) -> None:
        """Waits until nothing is due, ready or leased."""

        def drained() -> bool:
            leader = self.leader()
            # A status has the ready executions as of now, but the leases as of the last commit. An execution that was
            # just leased is in neither, until a linearizable read makes the node commit.
            return _is_drained(self.status(leader)) and _is_drained(self.node(leader).status(linearizable=True))

        until(drained, "nothing is ready or leased", deadline_s)

    def runs(self) -> list[Run]:
        return self._run_reader.read()

    def logs(self) -> Iterator[str]:
        """Yields the end of each process's log, for the report of a failed test."""
        for process in self.processes:
            # A process that was never started has no pid.
            state = f"pid {process.pid}" if process.alive else f"not running, exit code {process.exit_code}"
            yield f"--- {process.name} ({state})\n{process.tail()}"


def peer_ports(addresses: Mapping[int, str]) -> dict[int, str]:
    """Returns the Raft peer address of each node, given its gRPC address."""
    return {number: "{}:{}".format(*peer_address(address)) for number, address in addresses.items()}


def _is_behind(status: cluster_pb2.GetStatusResponse) -> bool:
    return status.HasField("oldest_due_time") and status.oldest_due_time.ToMilliseconds() <= now_ms()


def _is_drained(status: cluster_pb2.GetStatusResponse | None) -> bool:
    return (
        status is not None
        and not _is_behind(status)
        and not any(queue.ready for queue in status.queues)
        and not any(worker.leased for worker in status.workers)
    )
