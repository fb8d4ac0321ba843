"""Runs one node on a copy of a store, and reads its CPU time."""

import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.midnight.drain import preload
from tests.cluster.clocks import Clock
from tests.cluster.harness import Cluster, Machine

# The node starts this long after the jobs have run.
_LATER_S = 600
_QUIET_CORES = 0.01


@dataclass(frozen=True, slots=True)
class Node:
    cluster: Cluster
    clock: Clock

    def cpu_s(self) -> float:
        # Linux's id of a process's CPU clock, as clock_getcpuclockid(3) returns it. /proc counts in steps of 10 ms.
        return time.clock_gettime(~self.cluster.nodes[1].pid << 3 | 2)


def cores(nodes: list[Node], seconds: float) -> list[float]:
    """Waits, and returns the share of a core that each node has used meanwhile."""
    began, before = time.monotonic(), [node.cpu_s() for node in nodes]
    time.sleep(seconds)
    return [(node.cpu_s() - was) / (time.monotonic() - began) for node, was in zip(nodes, before, strict=True)]


@contextmanager
def running(store: Path, python: str, settle_s: float) -> Iterator[Node]:
    """Starts a node, and gives it up to `settle_s` to end the work that follows a start. The copy is beside `store`."""
    with tempfile.TemporaryDirectory(dir=store.parent) as folder:
        clock = Clock(Path(folder) / "clock")
        machines = {1: Machine(environment=clock.environment, python=python)}
        with closing(Cluster(Path(folder), nodes=1, machines=machines)) as cluster:
            preload(cluster, store, clock, -_LATER_S)
            node, end = Node(cluster.start(), clock), time.monotonic() + settle_s
            while time.monotonic() < end and cores([node], 2)[0] > _QUIET_CORES:
                pass
            yield node
