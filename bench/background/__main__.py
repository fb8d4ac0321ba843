"""Measures what background work does to the leases of a follower that has little CPU time to spare.

    python -m bench.background [--only backup verify search] [--release CHECKOUT]

Three nodes run a steady load of ticks. One follower gets only --quota times the CPU time that the other follower's core
thread needs. A worker that knows only that follower holds leases, which it loses if the follower falls behind by their
TTL. After a phase without background work, that follower makes a backup, verifies its data, and searches all jobs.
With --release, the other checkout runs first. The result is a count, and the quota follows the machine's speed, so a
run needs no quiet machine. It needs Linux.

The exit code is 1 if this checkout lost a lease, or did not end a phase. It is 2 if the run proves nothing: leases were
lost without background work, or the other checkout lost none.

Output fields, for each phase:
* lost_leases: the handlers that the follower's worker had to stop.
* most_behind_s: the longest time for which the follower had not applied an entry that the other follower had applied.
* core_share: the core thread's part of the follower's CPU time.
* took_s, has_ended: the phase's duration, and whether its work succeeded within --limit.
"""

import argparse
import json
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager, closing
from pathlib import Path
from typing import Any

import psutil

from bench.background.cpu_quota import cpu_quota
from bench.background.handlers import HOLDS, LOST
from bench.compare.packages import cache_directory
from bench.fleet.scenarios import Checkout
from bench.support.fill import copy_store_to_nodes
from bench.support.machine import OUT, describe_run
from raftsched.client import JobSpec, SyncClient
from raftsched.v1 import cluster_pb2
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import ROOT, Process
from tests.waiting import until

PHASES = ("backup", "verify", "search")
LEASES = 20
_SAMPLE_EVERY_S, _WARM_UP_S, _NORMAL_S, _DEADLINE_S = 2.0, 3.0, 12.0, 120.0

Figures = dict[str, Any]


class Run:
    """One checkout's cluster, with its load."""

    def __init__(self, checkout: Checkout, arguments: argparse.Namespace, directory: Path) -> None:
        self._python, self._arguments, self._directory = checkout.python, arguments, directory
        # A variable for the interpreter makes the nodes start as in production, and not as forks (see `can_fork`).
        machines = dict.fromkeys((1, 2, 3), Machine(None, {"PYTHONUNBUFFERED": "1"}, checkout.python))
        self._cluster = Cluster(
            directory, session_ttl_ms=arguments.ttl_ms, worker_app="bench.background.handlers:app", machines=machines
        )

    def close(self) -> None:
        self._cluster.close()

    def start(self) -> None:
        cluster, stores = self._cluster, cache_directory() / "stores"
        fill = [self._python, "-m", "bench.background.store", str(self._arguments.jobs), str(stores)]
        store = Path(subprocess.check_output(fill, cwd=ROOT, text=True).strip())
        copy_store_to_nodes(store, {number: cluster.data_dir(number) for number in cluster.nodes})
        for node in cluster.nodes.values():
            node.start()
        cluster.wait_serving(deadline_s=_DEADLINE_S)
        leader = cluster.leader()
        self._follower, self._other = sorted(cluster.nodes.keys() - {leader})
        self._holder = self._start_worker("hold", self._follower, LEASES)
        self._start_worker("tick", leader, 500)
        with SyncClient([cluster.addresses[leader]], timeout_s=_DEADLINE_S) as client:
            client.create_many([JobSpec("hold", queue="hold")] * LEASES)
            until(lambda: self._count(HOLDS) == LEASES, "the leases are held")
            client.create_many([JobSpec("tick", queue="tick", every=1)] * self._arguments.rate)
        before = {number: _cpu_times_s(node) for number, node in cluster.nodes.items()}
        time.sleep(_WARM_UP_S)
        # By node, the id of the core thread, which is the busiest.
        self._core_threads = {
            number: (_cpu_times_s(node) - before[number]).most_common(1)[0][0] for number, node in cluster.nodes.items()
        }

    def quota(self) -> AbstractContextManager[None]:
        nodes, thread = self._cluster.nodes, self._core_threads[self._other]
        counters = Path(f"/proc/{nodes[self._other].pid}/task/{thread}/schedstat")
        return cpu_quota(
            nodes[self._follower].pid, lambda: int(counters.read_text().split()[0]) / 1e9, self._arguments.quota
        )

    def normal(self) -> Figures:
        end_s = time.monotonic() + _NORMAL_S
        return self._follow(lambda: time.monotonic() >= end_s)

    def backup(self) -> Figures:
        return self._command("backup", "cluster", "backup", str(self._directory / "backup"))

    def verify(self) -> Figures:
        """Does not use the command, whose frequent calls alone would exceed a small quota."""
        stub = self._cluster.node(self._follower).cluster
        stub.StartVerification(cluster_pb2.StartVerificationRequest(), timeout=_DEADLINE_S)

        def has_verified() -> bool:
            response = stub.GetVerification(cluster_pb2.GetVerificationRequest(), timeout=_DEADLINE_S)
            return bool(response.state == cluster_pb2.VERIFICATION_STATE_SAME)

        return self._follow(has_verified)

    def search(self) -> Figures:
        return self._command("search", "job", "list", "--text=absent")

    def _command(self, name: str, *words: str) -> Figures:
        cluster = self._cluster
        command = [self._python, "-m", "raftsched", f"--node={cluster.addresses[self._follower]}", *words]
        process = cluster.workers[name] = Process(name, command, self._directory / "logs" / f"{name}.log", {})
        process.start()
        figures = self._follow(lambda: not process.alive)
        if process.exit_code:
            print(process.tail(), file=sys.stderr)
        return figures | {"has_ended": process.exit_code == 0}

    def _start_worker(self, queue: str, node: int, slots: int) -> Process:
        options, addresses = (f"--queue={queue}", f"--concurrency={slots}"), [self._cluster.addresses[node]]
        return self._cluster.start_worker(queue, *options, addresses=addresses, python=self._python)

    def _count(self, line: str) -> int:
        return self._holder.log_path.read_text().count(line)

    def _follow(self, is_over: Callable[[], bool]) -> Figures:
        cluster, began_s, lost = self._cluster, time.monotonic(), self._count(LOST)
        before = _cpu_times_s(node := cluster.nodes[self._follower])
        # The other follower's applied index at each time.
        applied: list[tuple[float, int]] = []
        most_behind_s = 0.0
        while not (has_ended := is_over()) and time.monotonic() < began_s + self._arguments.limit:
            time.sleep(_SAMPLE_EVERY_S)
            if status := cluster.status(self._other):
                applied.append((time.monotonic(), status.applied_index))
            asked_s = time.monotonic()
            if status := cluster.status(self._follower):
                behind_s = max((asked_s - at_s for at_s, index in applied if index > status.applied_index), default=0)
                most_behind_s = max(most_behind_s, behind_s)
        used = _cpu_times_s(node) - before
        return {
            "lost_leases": self._count(LOST) - lost,
            "most_behind_s": round(most_behind_s, 1),
            "core_share": round(used[self._core_threads[self._follower]] / used.total(), 2),
            "took_s": round(time.monotonic() - began_s, 1),
            "has_ended": has_ended,
        }


def _cpu_times_s(node: Process) -> Counter[int]:
    return Counter({one.id: one.user_time + one.system_time for one in psutil.Process(node.pid).threads()})


def measure(checkout: Checkout, arguments: argparse.Namespace) -> dict[str, Figures]:
    phases = {}
    with tempfile.TemporaryDirectory() as directory, closing(Run(checkout, arguments, Path(directory))) as run:
        run.start()
        with run.quota():
            for name in ("normal", *arguments.only):
                phases[name] = getattr(run, name)()
                print(f"{checkout.version}, {name}: {phases[name]}", file=sys.stderr, flush=True)
    return phases


def exit_code(own: dict[str, Figures], other: dict[str, Figures] | None) -> int:
    if any(phases["normal"]["lost_leases"] for phases in (own, other) if phases):
        return 2
    if any(phase["lost_leases"] or not phase["has_ended"] for phase in own.values()):
        return 1
    return 2 if other and not any(phase["lost_leases"] for phase in other.values()) else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=PHASES, default=PHASES, help="run only these phases")
    parser.add_argument("--release", type=Checkout.at, help="also measure this other checkout, installed in its .venv")
    parser.add_argument("--jobs", type=int, default=60_000, help="stored jobs that are never due (60,000)")
    parser.add_argument("--rate", type=int, default=1_000, help="jobs that are due every second (1,000)")
    parser.add_argument("--quota", type=float, default=1.6, help="the follower's CPU time, relative to its need (1.6)")
    parser.add_argument("--ttl-ms", type=int, default=5_000, help="the TTL of the workers' sessions (5,000)")
    parser.add_argument("--limit", type=float, default=300, help="the most seconds for one phase (300)")
    parser.add_argument("--out", type=Path, default=OUT / "background.json", help="the result file")
    arguments = parser.parse_args()
    # The nodes have their own process groups, so they end only if the run is closed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    other = measure(arguments.release, arguments) if arguments.release else None
    own = measure(Checkout(), arguments)
    result = {"benchmark": "background", **describe_run(), "phases": own}
    if other:
        result["other"] = {"version": arguments.release.version, "phases": other}
    print(text := json.dumps(result, indent=2))
    arguments.out.parent.mkdir(parents=True, exist_ok=True)
    arguments.out.write_text(text + "\n")
    return exit_code(own, other)


if __name__ == "__main__":
    sys.exit(main())
