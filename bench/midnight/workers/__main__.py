"""Compares the CPU time that the workers of the three SDKs spend on the mixed workload.

    python -m bench.midnight.workers [--due 100000] [--languages python go typescript] [--rounds 3]

Each run has three nodes and two workers of one language. The languages take turns, and each round starts with the next
one. The exit code is 1 if another language needs more CPU time than Python.

Output fields, as medians over the rounds:
* worker_cpu_us: user and system time of both workers, with all their threads, for each execution.
* of_python: the ratio of that time to Python's in the same round.
* drain_per_s: executions per second, from the due time until the status shows that all have finished.
"""

import argparse
import json
import shutil
import sys
import tempfile
from contextlib import closing
from pathlib import Path
from statistics import median
from typing import Any

from bench import hot_bucket
from bench.midnight.drain import SLOWEST_CREATES_PER_S, register_and_drain
from bench.midnight.load import HANDLERS, QUEUES, Load
from bench.support.machine import describe_run
from tests.cluster.harness import Cluster
from tests.cluster.processes import now_ms
from tests.conformance import builds

HERE = Path(__file__).parent
WORKERS = ("worker-1", "worker-2")


def build(language: str, directory: Path) -> list[str]:
    """Builds a language's worker in the directory, against the SDK that the conformance suite has installed."""
    if language == "python":
        return [sys.executable, str(HERE / "worker.py")]
    if language == "go":
        # The suite's own flags turn off the compiler's optimizations.
        script = f"go build -o '{directory}/worker' '{HERE}/worker.go'"
        builds.shell(script, builds.go_project(), GOFLAGS="-buildvcs=false -trimpath")
        return [str(directory / "worker")]
    (directory / "node_modules").symlink_to(builds.typescript_project() / "node_modules")
    return ["node", shutil.copy(HERE / "worker.mjs", directory)]


def measure(program: list[str], load: Load, creates_per_s: float) -> dict[str, Any]:
    with (
        tempfile.TemporaryDirectory(prefix="raftsched-midnight-") as directory,
        closing(Cluster(Path(directory) / "cluster", session_ttl_ms=10_000)) as cluster,
    ):
        cluster.start()
        nodes = {"RAFTSCHED_NODES": " ".join(cluster.addresses.values())}
        for name in WORKERS:
            cluster.start_worker_program(name, [*program, name, str(HANDLERS), *QUEUES], nodes)
        due_ms, used = register_and_drain(cluster, load, creates_per_s)
        drain_s = (now_ms() - due_ms) / 1_000
        status = cluster.status(1)
        assert status is not None
        assert (status.executions, status.dead_letters) == (load.due, 0), "not every due job has succeeded"
    cpu_us = used["cpu_us_per_execution"]
    return {
        "worker_cpu_us": round(sum(cpu_us[name] for name in WORKERS), 2),
        "drain_per_s": round(load.due / drain_s),
        "cpu_us_per_execution": cpu_us,
    }


def summary(runs: list[dict[str, Any]], python_runs: list[dict[str, Any]] | None) -> dict[str, Any]:
    medians = {field: median(run[field] for run in runs) for field in ("worker_cpu_us", "drain_per_s")}
    if python_runs:
        pairs = zip(runs, python_runs, strict=True)
        medians["of_python"] = round(median(run["worker_cpu_us"] / python["worker_cpu_us"] for run, python in pairs), 3)
    return {**medians, "runs": runs}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--due", type=int, default=100_000, help="executions that come due (100,000)")
    parser.add_argument("--registered", type=int, help="total number of jobs (as many as --due)")
    parser.add_argument("--languages", nargs="+", default=list(builds.LANGUAGES), choices=builds.LANGUAGES)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--creates-per-s", type=float, default=SLOWEST_CREATES_PER_S, help="sets the due time")
    parser.add_argument("--out", type=Path, default=hot_bucket.RESULTS / "midnight_workers.json")
    arguments = parser.parse_args()
    load, languages = Load(arguments.due, arguments.registered or arguments.due), arguments.languages
    runs: dict[str, list[dict[str, Any]]] = {language: [] for language in languages}
    with tempfile.TemporaryDirectory(prefix="raftsched-workers-") as directory:
        programs = {language: build(language, Path(directory)) for language in languages}
        for number in range(arguments.rounds):
            first = number % len(languages)
            for language in languages[first:] + languages[:first]:
                runs[language].append(measure(programs[language], load, arguments.creates_per_s))
                print(number, language, runs[language][-1], file=sys.stderr)
    results = {language: summary(runs[language], runs.get("python")) for language in languages}
    text = json.dumps({"benchmark": "midnight_workers", **describe_run(None), "due": load.due, **results}, indent=2)
    arguments.out.write_text(text + "\n")
    print(text)
    sys.exit(any(result.get("of_python", 0) > 1 for result in results.values()))


if __name__ == "__main__":
    main()
