"""Starts a forked node for the unit tests that need a real one."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from raftsched.model import levels
from tests.cluster.harness import Cluster
from tests.waiting import until

# A node's default. The harness's shorter one could expire the session of a worker that a busy machine delays.
_SESSION_TTL_MS = 10_000


@contextmanager
def single_node(directory: Path) -> Iterator[Cluster]:
    """Runs a cluster of one node, which serves at the highest level when the block begins."""
    with closing(Cluster(directory, nodes=1, session_ttl_ms=_SESSION_TTL_MS)) as cluster:
        cluster.start()
        until(lambda: (status := cluster.status(1)) and status.level == levels.HIGHEST, "the highest level")
        yield cluster
