"""An idle cluster uses little CPU, so it has no busy loop. bench/idle.py has the exact bound."""

from bench.idle import idle_percent
from tests.cluster.harness import Cluster

GUARD_PERCENT = 15.0


def test_three_idle_nodes_use_little_cpu(shared_cluster: Cluster) -> None:
    used = idle_percent(shared_cluster, 10.0)
    assert sum(percent for name, percent in used.items() if name.startswith("node-")) < GUARD_PERCENT, used
