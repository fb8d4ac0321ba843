"""Measures a cluster's drain: the period from a common due time until every job has completed."""

from typing import Any

from bench.support.measure import Snapshot, used_between
from raftsched.v1 import cluster_pb2
from tests.cluster.harness import Cluster

# Creation must finish this long before the due time, so that it does not affect the measurement.
QUIET_BEFORE_DUE_S = 1.0


def completed(status: cluster_pb2.GetStatusResponse) -> int:
    """Returns the number of executions that have fired and are neither ready nor leased."""
    waiting = sum(queue.ready for queue in status.queues) + sum(worker.leased for worker in status.workers)
    return status.executions - waiting


def node_pids(cluster: Cluster) -> dict[str, int]:
    return {process.name: process.pid for process in cluster.nodes.values() if process.alive}


def costs(jobs: int, before: Snapshot, after: Snapshot) -> dict[str, Any]:
    """Returns the CPU and disk use per job, from snapshots taken before and after the drain."""
    used = used_between(before, after)
    cpu = {name: round(reading.cpu_s / jobs * 1e6, 2) for name, reading in used.items()}
    written = {name: round(reading.written_bytes / jobs) for name, reading in used.items() if name.startswith("node-")}
    return {
        "cpu_us_per_execution": {**cpu, "total": round(sum(cpu.values()), 2)},
        "disk_bytes_per_execution": {
            "log": round((after.log_bytes - before.log_bytes) / jobs),
            "store": round((after.store_bytes - before.store_bytes) / jobs),
        },
        "written_bytes_per_execution": written,
        "read_bytes_per_execution": {name: round(used[name].read_bytes / jobs) for name in written},
        "commits": {name: count - before.commits.get(name, 0) for name, count in after.commits.items()},
    }
