"""Injects faults into a cluster, and counts and logs them.

Each fault lasts for a `with` block, and may overlap others.
"""

import itertools
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager

from tests.cluster.harness import Cluster
from tests.linearizability.history import Stopwatch
from tests.linearizability.suspension import MonotonicClock

# A link is one direction between two nodes: (sender, receiver).
Link = tuple[int, int]

KINDS = (
    "kill",
    "pause",
    "suspension",
    "stall",
    "cut",
    "one-way partition",
    "isolated leader",
    "emptied disk",
    "emptied disk in a partition",
)


def between(some: Iterable[int], others: Iterable[int]) -> set[Link]:
    """The links between two groups of nodes, in both directions."""
    return {link for one, other in itertools.product(some, others) for link in ((one, other), (other, one))}


class Injector:
    """Injects faults. A node has at most one process fault at a time. A link is blocked until its last fault ends."""

    def __init__(self, cluster: Cluster, clocks: Mapping[int, MonotonicClock], stopwatch: Stopwatch) -> None:
        self.cluster = cluster
        self.nodes = list(cluster.nodes)
        # The last node that was seen to lead.
        self.leader = self.nodes[0]
        self.counts: Counter[str] = Counter()
        self.log: list[str] = []
        self._clocks = clocks
        self._stopwatch = stopwatch
        self._down: set[int] = set()
        self._blocked: Counter[Link] = Counter()
        self._emptied: int | None = None

    def note(self, text: str) -> None:
        self.log.append(f"{self._stopwatch.now_s():8.3f} {text}")

    def running(self) -> list[int]:
        return [node for node in self.nodes if node not in self._down]

    def others(self, *nodes: int) -> list[int]:
        return [node for node in self.nodes if node not in nodes]

    def watch(self) -> None:
        """Updates `leader`. Raises AssertionError if a node has exited unexpectedly or has diverged."""
        for node in self.running():
            self.cluster.nodes[node].require_alive()
        claims = [(status.term, node) for node, status in self.cluster.statuses().items() if status.leader == node]
        if claims and max(claims)[1] != self.leader:
            term, self.leader = max(claims)
            self.note(f"node {self.leader} leads in term {term}")

    def wait_recovered(self) -> None:
        """Waits until all nodes serve. All faults must have ended."""
        assert not self._down
        assert not +self._blocked
        self.cluster.wait_serving(deadline_s=60)
        self._emptied = None
        self.note("all nodes serve")
        self.watch()

    @contextmanager
    def killed(self, node: int) -> Iterator[None]:
        with self._process_fault("kill", node):
            self.cluster.nodes[node].kill()
            yield
            self.cluster.nodes[node].start()

    @contextmanager
    def paused(self, node: int) -> Iterator[None]:
        with self._process_fault("pause", node):
            self.cluster.nodes[node].freeze()
            yield
            self.cluster.nodes[node].thaw()

    @contextmanager
    def suspended(self, node: int) -> Iterator[None]:
        with self._process_fault("suspension", node), self._clocks[node].suspended(self.cluster.nodes[node]):
            yield

    def empty_disk(self, node: int) -> None:
        """Empties the disk of a killed node."""
        assert self._emptied is None, "two lost disks may be a lost majority"
        self._emptied = node
        self.cluster.empty_data_dir(node)
        self.counts["emptied disk"] += 1
        self.counts["emptied disk in a partition"] += bool(+self._blocked)
        self.note(f"emptied disk of node {node}")

    @contextmanager
    def partitioned(self, links: Collection[Link], *, loses: bool) -> Iterator[None]:
        """Blocks the links. A stall delivers their messages late.

        A cut (`loses`) breaks the connections and drops them.
        """
        kind = "cut" if loses else "stall"
        words = f"{kind} of " + " ".join(f"{one}>{other}" for one, other in sorted(links))
        self.counts[kind] += 1
        self.counts["one-way partition"] += any((other, one) not in links for one, other in links)
        self.counts["isolated leader"] += set(links) == between([self.leader], self.others(self.leader))
        self.note(words)
        self._blocked.update(links)
        for link in links:
            self.cluster.links.stall(*link)
            if loses:
                self.cluster.links.break_connections(*link)
        yield
        self._blocked.subtract(links)
        for link in links:
            if not self._blocked[link]:
                self.cluster.links.release(*link)
        self.note(f"end of {words}")

    @contextmanager
    def _process_fault(self, kind: str, node: int) -> Iterator[None]:
        assert node not in self._down
        # A kill would hide that the node had already exited.
        self.cluster.nodes[node].require_alive()
        self._down.add(node)
        self.counts[kind] += 1
        self.note(f"{kind} of node {node}")
        yield
        self._down.remove(node)
        self.note(f"end of {kind} of node {node}")
