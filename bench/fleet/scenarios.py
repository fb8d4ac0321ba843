"""Runs the fleet's scenarios on raftsched, with the nodes, workers and senders of any checkout."""

import re
import sys
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from bench.fleet.meter import Meter, NoFigure, seconds_to_rate
from bench.fleet.point import GO_ENVIRONMENT, POINTS, Point, go_program
from bench.fleet.sends import Sends
from bench.midnight.drain import client_of, preload
from bench.midnight.load import HANDLERS, QUEUES, Load
from bench.midnight.stores import DUE_MS, cached, filled_store_of
from bench.support.drain import completed, node_pids
from bench.support.fill import copy_store_to_nodes
from raftsched.v1 import cluster_pb2
from tests.cluster.clocks import Clock
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import ROOT, Process
from tests.released.releases import output_of
from tests.waiting import until

# What the Go and the Python SDK log when a session has ended, and when they stop handlers for lack of a renewal.
_LOST = re.compile("the session is lost|says that the session is over")
_LAPSED = re.compile("no node has renewed the session in time|cannot be renewed")


def session_faults(logs: str) -> dict[str, int]:
    return {"sessions_lost": len(_LOST.findall(logs)), "sessions_lapsed": len(_LAPSED.findall(logs))}


@dataclass(frozen=True)
class Checkout:
    """A source tree, and an interpreter in which it is installed."""

    root: Path = ROOT
    python: str = sys.executable

    @classmethod
    def at(cls, path: str) -> "Checkout":
        """Returns the checkout that is installed in its own .venv."""
        root = Path(path).resolve()
        return cls(root, str(root / ".venv" / "bin" / "python"))

    @cached_property
    def version(self) -> str:
        return output_of(self.python, "-c", "import raftsched; print(raftsched.__version__)").strip()

    def go_workers(self, program: str = "workers") -> str:
        return go_program(program, self.root / "clients" / "go")


@dataclass(frozen=True, slots=True)
class Raftsched:
    """Nodes, workers and senders of one checkout. The directory `stores` caches filled stores.

    The checkout fills its own stores, unless `filler` names an earlier one.
    """

    checkout: Checkout
    stores: Path
    filler: Checkout | None = None

    @property
    def title(self) -> str:
        return "raftsched" if self.checkout == Checkout() else f"raftsched {self.checkout.version}"

    def prepare(self, point: Point) -> Path | None:
        """Builds the load's programs, and returns a store with the jobs, unless senders create them."""
        filler = self.filler or self.checkout
        if point.language == "go":
            self.checkout.go_workers()
        if point.senders:
            return None
        if point.scenario == "midnight":
            return filled_store_of(
                filler.python, Load(point.backlog, max(point.backlog, point.registered)), self.stores
            )
        return cached(
            self.stores / f"{filler.version}_backlog_{point.backlog}",
            lambda store: output_of(filler.python, "-m", "bench.fleet.backlog", store, point.backlog),
        )

    def run(self, point: Point, directory: Path) -> dict[str, Any]:
        with closing(Run(self, point, directory)) as run:
            return SCENARIOS[point.scenario](run) | run.totals()


class Run:
    """A cluster and its fleet, for one scenario."""

    def __init__(self, system: Raftsched, point: Point, directory: Path) -> None:
        self._system, self._point, self._store = system, point, system.prepare(point)
        self._clock = Clock(directory / "clock")
        self._environment = self._clock.environment if point.scenario == "midnight" else {}
        # A variable for the interpreter makes the nodes start as in production, and not as forks (see `can_fork`).
        machine = Machine(environment={**self._environment, "PYTHONUNBUFFERED": "1"}, python=system.checkout.python)
        self._cluster = Cluster(
            directory,
            nodes=point.nodes,
            session_ttl_ms=10_000,
            protected=point.protected,
            machines=dict.fromkeys(range(1, point.nodes + 1), machine),
        )
        for node in self._cluster.nodes.values():
            node.command[node.command.index("-m") + 1] = "bench.fleet.node"
        self._meter = Meter(point, directory, lambda: node_pids(self._cluster))
        self._sends = Sends(point, self._meter)
        # The sessions that were open when the load began.
        self._first_sessions: set[int] = set()

    def close(self) -> None:
        self._cluster.close()

    def steady(self) -> dict[str, Any]:
        self._start_nodes()
        self._connect_workers()
        self._resume_queues()
        return self._meter.measure_steady()

    def start(self) -> dict[str, Any]:
        self._start_nodes()
        self._resume_queues()
        began_s = time.monotonic()
        self._start_workers(apart_ms=0)
        figures = self._meter.measure_steady()
        return {**figures, "to_rate_s": seconds_to_rate(self._meter.curve, began_s, figures["per_s"])}

    def failover(self) -> dict[str, Any]:
        figures = self.steady()
        leader = self._cluster.nodes[self._cluster.leader()]
        killed_s = time.monotonic()
        leader.kill()
        self._meter.follow(self._point.timeout_s, self._is_drained)
        to_rate_s = seconds_to_rate(self._meter.curve, killed_s, figures["per_s"])
        return {**figures, "to_rate_s": to_rate_s, "unfinished": self._unfinished()}

    def midnight(self) -> dict[str, Any]:
        ahead_ms = preload(self._cluster, self._store, self._clock, self._point.start_s, cold=self._point.cold)
        due_s = (DUE_MS - ahead_ms) / 1_000
        self._cluster.start()
        self._connect_workers()
        if (left_s := due_s - time.time()) < 0:
            raise NoFigure(f"ready {-left_s:.1f} s too late: raise --start-s")
        time.sleep(left_s)
        figures = self._meter.measure(self._point.timeout_s, self._is_drained)
        drain_s, unfinished = round(time.time() - due_s, 1), self._unfinished()
        return {**figures, "drain_s": None if unfinished else drain_s, "unfinished": unfinished}

    def send(self) -> dict[str, Any]:
        point, system = self._point, self._system
        options = [*self._sends.options, f"--keys={point.keys}"]
        self._cluster.start()
        # In a shared process, the senders of an overload would starve the workers.
        if point.workers and point.scenario != "overload":
            self._connect_workers(*options)
        else:
            if point.workers:
                self._connect_workers(f"--sends={self._sends.path}")
            command = [system.checkout.go_workers(), *options]
            self._meter.senders.append(self._start_program("senders", command, GO_ENVIRONMENT))
        return self._sends.measure()

    def totals(self) -> dict[str, Any]:
        totals, status = self._meter.totals(), self._status()
        faults = session_faults("".join(process.log_path.read_text() for process in self._meter.workers))
        # A worker may not have learned yet that its session has ended.
        ended = self._first_sessions - {worker.session for worker in status.workers} if status else set()
        return {
            "sessions": len(status.workers) if status else None,
            **faults,
            "sessions_lost": max(len(ended), faults["sessions_lost"]),
            **totals,
        }

    def _start_nodes(self) -> None:
        copy_store_to_nodes(self._store, {number: self._cluster.data_dir(number) for number in self._cluster.nodes})
        self._cluster.start()

    def _start_program(self, name: str, command: list[str], environment: Mapping[str, str]) -> Process:
        cluster = self._cluster
        environment = {**environment, "RAFTSCHED_NODES": " ".join(cluster.addresses.values())}
        if cluster.protection:
            environment |= cluster.protection.environment(cluster.protection.worker_token)
            environment["FLEET_SENDER_TOKEN"] = cluster.protection.client_token
        command = [*command, *self._point.worker_options(self._meter.runs_path), f"--handlers={HANDLERS}", *QUEUES]
        cluster.workers[name] = Process(name, command, cluster.directory / "logs" / f"{name}.log", environment)
        cluster.workers[name].start()
        return cluster.workers[name]

    def _start_workers(self, *go_options: str, apart_ms: int) -> None:
        point, checkout = self._point, self._system.checkout
        if point.language == "go":
            commands = [[checkout.go_workers(), f"--workers={point.workers}", f"--apart={apart_ms}ms", *go_options]]
            environment = GO_ENVIRONMENT
        else:
            commands = [[checkout.python, "-m", "bench.fleet.worker"]] * point.workers
            environment = self._environment
        for number, command in enumerate(commands):
            self._meter.workers.append(self._start_program(f"workers-{number}", command, environment))

    def _connect_workers(self, *go_options: str) -> None:
        def all_sessions() -> set[int]:
            for process in self._cluster.processes:
                process.require_alive()
            sessions = {worker.session for worker in status.workers} if (status := self._status()) else set()
            return sessions if len(sessions) >= self._point.workers else set()

        self._start_workers(*go_options, apart_ms=4)
        self._first_sessions = until(all_sessions, "every worker has a session", every_s=0.2)

    def _resume_queues(self) -> None:
        # The calls are concurrent, so that none waits behind the load that another has released.
        with client_of(self._cluster, list(self._cluster.addresses.values())) as client, ThreadPoolExecutor() as pool:
            list(pool.map(client.resume_queue, QUEUES))

    def _status(self) -> cluster_pb2.GetStatusResponse | None:
        number = next(number for number, node in self._cluster.nodes.items() if node.alive)
        return self._cluster.node(number).status(4.0, linearizable=True)

    def _unfinished(self) -> int:
        status = until(self._status, "a node responds")
        # While firing is behind, the status can show more ready executions than it has counted.
        succeeded = max(0, completed(status) - status.dead_letters)
        return self._point.backlog - min(self._meter.sample(), succeeded)

    def _is_drained(self, ran: int) -> bool:
        return ran >= self._point.backlog and self._unfinished() <= 0


SCENARIOS = {
    "backlog": Run.steady,
    "idle": Run.steady,
    "start": Run.start,
    "failover": Run.failover,
    "midnight": Run.midnight,
    **{name: Run.send for name, point in POINTS.items() if point.senders},
}
