"""Compares the throughput of raftsched and other job queues ("peers") on no-op jobs that are all due at one instant.

    python -m bench.compare graphile-worker --jobs 100000
    python -m bench.compare all --jobs 100000 --runs 3
    python -m bench.compare all --midnight --runs 3

On first use, a peer is installed into a cache directory outside the repository ($RAFTSCHED_BENCH_CACHE). Each round
runs every system once, so that changes in the machine's speed affect all systems alike. The exit code is 1 if a system
could not be measured. docs/benchmark-methods.md explains each peer's settings.

Columns of the table:
* copies: the number of servers that store each completion.
* drain/s: jobs per second, from the due time until the last completion is durable.
* raftsched is ... times as fast: the ratio of the median rates, and in parentheses the lowest and highest ratio within
  one round.
"""

import argparse
import json
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench.compare.packages import CannotInstall
from bench.compare.peer import Load, measure
from bench.compare.peers import PEERS
from bench.compare.table import markdown, summarize, with_ratios
from bench.midnight import drain as midnight
from bench.midnight.load import Load as MixedLoad
from bench.support.machine import describe_run
from tests.cluster.processes import ROOT

OWN = "raftsched"
RESULTS = Path(__file__).parents[1] / "results"


def mixed_load(jobs: int) -> MixedLoad:
    return MixedLoad(due=jobs, registered=4 * jobs)


def run_raftsched(jobs: int, arguments: argparse.Namespace) -> dict[str, Any]:
    """Measures one run of raftsched, with new nodes and workers. Raises RuntimeError if the run fails."""
    with tempfile.TemporaryDirectory(prefix="raftsched-compare-") as directory:
        if arguments.midnight:
            mixed = midnight.one_run(mixed_load(jobs), Path(directory) / "cluster", midnight.Setup(arguments.nodes))
            return {**mixed, "jobs": jobs, "cpu_us_per_execution": mixed["cpu_us_per_execution"]["total"]}
        command = [sys.executable, "-m", "bench.hot_bucket", f"--jobs={jobs}", f"--nodes={arguments.nodes}"]
        command += [f"--workers={arguments.workers}", f"--out={directory}"]
        command += [f"--lead-s={arguments.lead_s}"] if arguments.lead_s else []
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"the raftsched run failed: {(done.stdout + done.stderr)[-2_000:]}")
    result: dict[str, Any] = json.loads(done.stdout)["runs"][0]
    return {**result, "cpu_us_per_execution": result["cpu_us_per_execution"]["total"]}


def run_peer(name: str, jobs: int, arguments: argparse.Namespace) -> dict[str, Any]:
    """Installs a peer if necessary, and measures one run. Raises CannotInstall, RuntimeError or AssertionError."""
    peer = PEERS[name]()
    peer.install()
    with tempfile.TemporaryDirectory(prefix="raftsched-compare-", ignore_cleanup_errors=True) as directory:
        mixed = mixed_load(jobs) if arguments.midnight else None
        load = Load(jobs, arguments.workers, arguments.lead_s, arguments.timeout_s, mixed)
        return measure(peer, load, Path(directory))


def describe(name: str, arguments: argparse.Namespace) -> dict[str, Any]:
    if name == OWN:
        return {"copies": arguments.nodes, "store": "LMDB, every entry synced by a quorum"}
    peer = PEERS[name]
    return {
        "copies": 1,
        "store": peer.store,
        "packages": list(peer.packages),
        "settings": {"workers": dict(peer.worker_settings), "server": dict(peer.server_settings)},
    }


def rounds(names: list[str], arguments: argparse.Namespace) -> Iterator[tuple[int, str, dict[str, Any]]]:
    """Runs all rounds, and yields (round number, system, result) after each run. A failed run's result has "error"."""
    uninstallable: set[str] = set()
    for number in range(1, arguments.runs + 1):
        for name in names:
            if name in uninstallable:
                continue
            slow = name != OWN and PEERS[name].is_slow
            jobs = min(arguments.jobs, arguments.slow_jobs) if slow else arguments.jobs
            try:
                result = run_raftsched(jobs, arguments) if name == OWN else run_peer(name, jobs, arguments)
            except CannotInstall as error:
                uninstallable.add(name)
                result = {"error": f"could not be installed: {error}"}
            except (RuntimeError, AssertionError) as error:
                result = {"error": f"round {number} failed: {error}"}
            yield number, name, result


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("system", choices=["all", OWN, *PEERS], nargs="+", help="systems to run, in this order")
    parser.add_argument("--jobs", type=int, default=100_000)
    parser.add_argument("--midnight", action="store_true", help="run the mixed workload of bench.midnight")
    parser.add_argument("--slow-jobs", type=int, default=20_000, help="job limit for Celery and Procrastinate (20,000)")
    parser.add_argument("--runs", type=int, default=1, help="rounds; the table has medians (1)")
    parser.add_argument("--workers", type=int, default=2, help="worker processes of each system (2)")
    parser.add_argument("--nodes", type=int, default=3, choices=(1, 3, 5), help="raftsched nodes (3)")
    parser.add_argument("--lead-s", type=float, help="seconds from the first create to the due time (estimated)")
    parser.add_argument(
        "--timeout-s",
        "--patience-s",  # released name
        type=float,
        default=600.0,
        help="give up on a peer this long after the due time (600)",
    )
    parser.add_argument("--out", type=Path, help="directory for the JSON (bench/results for 'all')")
    arguments = parser.parse_args()
    # Turn SIGTERM into SystemExit, so that the cleanup code stops all child processes.
    signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit(1))
    supported = [OWN, *(name for name, peer in PEERS.items() if peer.supports_mixed_workload or not arguments.midnight)]
    names = supported if "all" in arguments.system else list(dict.fromkeys(arguments.system))
    if arguments.midnight and (set(names) - set(supported) or arguments.workers != 2):
        parser.error(f"--midnight runs {' and '.join(supported)}, with two workers")

    systems: dict[str, dict[str, Any]] = {name: {**describe(name, arguments), "each": []} for name in names}
    for number, name, result in rounds(names, arguments):
        print(f"round {number}: {name}: {result.get('error') or result['drain_per_s']}", file=sys.stderr, flush=True)
        if "error" in result:
            systems[name].setdefault("errors", []).append(result["error"])
        else:
            systems[name]["each"].append({"round": number, **result})
    for system in systems.values():
        if system["each"]:
            system.update(summarize(system["each"]))
    with_ratios(systems, OWN)
    out = arguments.out or (RESULTS if "all" in arguments.system else None)
    if out is not None:
        out.mkdir(parents=True, exist_ok=True)
        document = {"benchmark": "compare", **describe_run(), "systems": systems}
        stem = f"compare_midnight_{arguments.jobs}" if arguments.midnight else f"compare_{arguments.jobs}"
        stem += "" if arguments.nodes == 3 else f"_nodes_{arguments.nodes}"
        (out / f"{stem}.json").write_text(json.dumps(document, indent=2) + "\n")
    print(markdown(systems))
    return 1 if any("errors" in system for system in systems.values()) else 0


if __name__ == "__main__":
    sys.exit(main())
