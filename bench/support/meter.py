"""Measures the elapsed time of some calls to a single node, and that node's CPU time."""

import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from statistics import median
from typing import Any

from bench.support.measure import read_process
from tests.cluster.harness import Cluster, Machine


class Meter:
    def __init__(self, cluster: Cluster) -> None:
        self._pid, self.addresses = cluster.nodes[1].pid, (cluster.addresses[1],)

    def of(self, count: int, work: Callable[[], object]) -> dict[str, float]:
        began_s, cpu_s = time.monotonic(), read_process(self._pid).cpu_s
        work()
        used = {"elapsed_us": time.monotonic() - began_s, "node_cpu_us": read_process(self._pid).cpu_s - cpu_s}
        return {name: round(used_s / count * 1e6, 1) for name, used_s in used.items()}

    def of_each(self, call: Callable[[int], object], numbers: Sequence[int], then: Callable[[], object] = int) -> Any:
        return self.of(len(numbers), lambda: ([*map(call, numbers)], then()))


@contextmanager
def one_node(directory: Path, python: str = sys.executable) -> Iterator[Meter]:
    with closing(Cluster(directory, nodes=1, session_ttl_ms=10_000, machines={1: Machine(python=python)})) as cluster:
        cluster.start()
        yield Meter(cluster)


def medians(costs: Sequence[dict[str, float]]) -> dict[str, float]:
    return {name: round(median(one[name] for one in costs), 1) for name in costs[0]}
