"""Runs the fleet's backlog and its senders on asynq and NATS JetStream."""

import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.compare.packages import go_module, run_tool
from bench.compare.servers import Nats, Redis
from bench.fleet.meter import Meter
from bench.fleet.point import GO_ENVIRONMENT, Point, go_program
from bench.fleet.sends import Sends
from bench.midnight.stores import cached
from bench.support.fill import flush_and_reload
from tests.cluster.processes import Process
from tests.waiting import until

TITLES = {"asynq": "asynq", "nats": "NATS JetStream"}
# The systems that can run each scenario.
PEERS = {
    "backlog": ("asynq", "nats"),
    "send": ("asynq", "nats"),
    "send-three-nodes": ("nats",),
    "send-light": ("asynq", "nats"),
    "send-alone": ("asynq", "nats"),
}
ASYNQ = "github.com/hibiken/asynq@v0.26.0"
_CLIENTS = (ASYNQ, "github.com/nats-io/nats.go@v1.56.0")


@dataclass(frozen=True, slots=True)
class Peer:
    """One of the systems in TITLES. The directory `stores` caches its filled data directories."""

    name: str
    stores: Path

    @property
    def title(self) -> str:
        return TITLES[self.name]

    def prepare(self, point: Point) -> Path | None:
        """Builds the load's program, and returns a data directory with the backlog, if the point has one."""
        program = self._program()
        if not point.backlog:
            return None

        def fill(data: Path) -> None:
            with self._serving(data, point.nodes, is_filling=True) as (addresses, _):
                run_tool([program, f"--fill={point.backlog}", self.name, *addresses])

        return cached(self.stores / f"{self.name}_{point.nodes}_{point.backlog}", fill)

    def run(self, point: Point, directory: Path) -> dict[str, Any]:
        data, program = directory / "data", self._program()
        if store := self.prepare(point):
            for file in filter(Path.is_file, shutil.copytree(store, data).rglob("*")):
                flush_and_reload(file)
        with self._serving(data, point.nodes) as (addresses, pids), ExitStack() as stack:
            meter = Meter(point, directory, lambda: {f"node-{number}": pid for number, pid in enumerate(pids, 1)})
            sends = Sends(point, meter)
            options = [f"--workers={point.workers}", *point.worker_options(meter.runs_path), *sends.options]
            options += [self.name, *addresses]
            if not store:
                run_tool([program, "--fill=0", self.name, *addresses])
            load = Process("load", [program, *options], directory / "load.log", GO_ENVIRONMENT)
            stack.callback(load.kill)
            load.start()
            (meter.workers if point.workers else meter.senders).append(load)
            if point.senders:
                return sends.measure() | meter.totals()
            until(meter.sample, "the first job has run")
            meter.curve.clear()
            return meter.measure_steady() | meter.totals()

    def _program(self) -> str:
        return go_program("peers", go_module("fleet-peers", _CLIENTS))

    @contextmanager
    def _serving(self, data: Path, nodes: int, *, is_filling: bool = False) -> Iterator[tuple[list[str], list[int]]]:
        """Runs the servers, and yields their addresses and process ids."""
        if self.name != "nats":
            # Redis would otherwise compact the log that it has just replayed, during the measurement.
            with closing(Redis(data, "--auto-aof-rewrite-percentage", "0")) as redis:
                yield [f"127.0.0.1:{redis.port}"], [redis.pid]
        else:
            with closing(Nats(data, nodes, flushes=not is_filling)) as nats:
                yield nats.addresses, nats.pids
