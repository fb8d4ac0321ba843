"""Measures the CPU use of an idle cluster.

    python -m bench.idle [--registered N] [--workers N]

`percent_of_a_core` is each process's user and system time. The exit code is 1 if all nodes together use `bound_percent`
of a core or more.
"""

import argparse
import json
import sys
import tempfile
import time
from pathlib import Path

from bench.support.fill import Registry, copy_store_to_nodes
from bench.support.machine import describe_run
from bench.support.measure import take_snapshot, used_between
from tests.cluster.harness import Cluster

# The limit for all nodes together, in percent of one core.
BOUND_PERCENT = 2.0
WARM_UP_S = 5.0
LATER_MS = 30 * 86_400_000


def idle_percent(cluster: Cluster, seconds: float) -> dict[str, float]:
    """Waits for `seconds`, and returns each process's CPU use during that time, in percent of one core."""
    before, began = take_snapshot(cluster), time.monotonic()
    time.sleep(seconds)
    after, ended = take_snapshot(cluster), time.monotonic()
    return {name: 100 * used.cpu_s / (ended - began) for name, used in used_between(before, after).items()}


def register(cluster: Cluster, jobs: int, directory: Path) -> None:
    """Preloads every node's store with the same jobs, none of which is due for a month."""
    registry = Registry(directory)
    try:
        registry.add(jobs, later_ms=registry.now_ms + LATER_MS)
    finally:
        registry.close()
    copy_store_to_nodes(directory, {number: cluster.data_dir(number) for number in cluster.nodes})


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=20.0, help="how long to measure (20)")
    parser.add_argument("--nodes", type=int, default=3, choices=(1, 3, 5))
    parser.add_argument("--workers", type=int, default=0, help="idle workers to connect (0)")
    parser.add_argument("--registered", type=int, default=0, help="jobs that are registered and not due (0)")
    parser.add_argument("--data", type=Path, help="parent directory for the nodes' data (a temporary directory)")
    parser.add_argument("--out", type=Path, help="also write the JSON result to this directory")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="raftsched-idle-", dir=arguments.data) as directory:
        cluster = Cluster(
            Path(directory) / "cluster",
            nodes=arguments.nodes,
            session_ttl_ms=10_000,
            worker_app="bench.support.handlers:app",
        )
        try:
            if arguments.registered:
                register(cluster, arguments.registered, Path(directory) / "registry")
            cluster.start()
            for number in range(arguments.workers):
                cluster.start_worker(f"worker-{number + 1}")
            time.sleep(WARM_UP_S)
            used = idle_percent(cluster, arguments.seconds)
        finally:
            cluster.close()
    nodes_percent = sum(percent for name, percent in used.items() if name.startswith("node-"))
    result = {
        "benchmark": "idle",
        **describe_run(arguments.data),
        "registered": arguments.registered,
        "seconds": arguments.seconds,
        "percent_of_a_core": {name: round(percent, 2) for name, percent in used.items()},
        "nodes_percent_of_a_core": round(nodes_percent, 2),
        "bound_percent": BOUND_PERCENT,
        "within_bound": nodes_percent < BOUND_PERCENT,
    }
    text = json.dumps(result, indent=2)
    if arguments.out is not None:
        arguments.out.mkdir(parents=True, exist_ok=True)
        (arguments.out / f"idle_{arguments.registered}.json").write_text(text + "\n")
    print(text)
    return 0 if result["within_bound"] else 1


if __name__ == "__main__":
    sys.exit(main())
