"""Measures how job features, such as tenants or retries, change the throughput of bench.hot_bucket.

    python -m bench.shapes [SHAPE ...] [--rounds 3] [--jobs 300000] [--pairs]

A shape is a variant of the workload with one such feature. Each round runs every shape once, on a new cluster.

Output fields of each shape:
* drain_per_s: the jobs per second of each round. A job that is retried counts once.
* of_plain: the median ratio of that rate to the rate of plain no-op jobs.
* aim: the target for `of_plain`.
* cpu_us_per_execution: the CPU time of all nodes and workers together.
* node_mib: the highest private memory of any node.
"""

import argparse
import json
import sys
from collections.abc import Sequence
from operator import truediv
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from bench import hot_bucket
from bench.support.machine import OUT, describe_run
from bench.support.pairs import measure_pair


class Shape(NamedTuple):
    """A variant of the workload.

    `options` are passed to bench.hot_bucket. `aim` is the target rate, as a fraction of the rate of plain jobs. `size`
    multiplies --jobs.
    """

    options: str
    aim: float | None
    size: float = 1.0


SHAPES = {
    "plain": Shape("", None),
    "priorities": Shape("--tenants 50 --priorities 3", 0.6),
    "tenants": Shape("--tenants 10000", 0.4),
    "failing": Shape("--handler failing", 0.3, 0.5),
    "dedup": Shape("--handler dedup", 0.1, 0.1),
    "dedup-wide": Shape("--handler dedup --concurrency 1000", 0.1, 0.2),
    "threads": Shape("--handler thread", 0.3, 0.5),
    "settings": Shape("--settings --priorities 3", 0.7),
    "scattered": Shape("--scattered 10000000 --due {jobs}", 0.55),
    "workflows": Shape("--workflows", 0.5, 5 / 3),
    "observed": Shape("--streams 10", 0.95),
    "pages": Shape("--pages 10", None),
    # Replays the requests that `pages` has recorded, as if the browsers were on other machines.
    "page-requests": Shape("--repeat-pages", 0.95),
}
OBSERVERS = ("observed", "pages", "page-requests")
Result = dict[str, Any]


def options_of(name: str, jobs: int, python: str = sys.executable) -> argparse.Namespace:
    jobs = round(jobs * SHAPES[name].size)
    return hot_bucket.parse([f"--jobs={jobs}", f"--python={python}", *SHAPES[name].options.format(jobs=jobs).split()])


def checked(name: str, result: Result) -> Result:
    assert hot_bucket.all_ran(result, result["jobs"]), result
    print(name, result["drain_per_s"], result["cpu_us_per_execution"], result.get("observers", ""), file=sys.stderr)
    return result


def run_interleaved(names: Sequence[str], jobs: int, rounds: int) -> dict[str, Result]:
    """Runs plain jobs and each shape once per round. Compares each shape with the median rate of the plain jobs."""
    runs: dict[str, list[Result]] = {name: [] for name in ("plain", *names)}
    for _ in range(rounds):
        for name, results in runs.items():
            results.append(checked(name, hot_bucket.one_run(options_of(name, jobs)).result))
    plain_per_s = median(result["drain_per_s"] for result in runs["plain"])
    return {name: summary(name, results, [plain_per_s] * rounds) for name, results in runs.items()}


def run_in_pairs(names: Sequence[str], jobs: int, rounds: int) -> dict[str, Result]:
    """Runs plain jobs seconds before each run of a shape, and compares the two runs of each pair."""
    runs: dict[str, tuple[list[Result], list[float]]] = {name: ([], []) for name in names}
    for _ in range(rounds):
        for name, (results, plain_rates) in runs.items():
            plain, result = measure_pair(options_of("plain", jobs), options_of(name, jobs))
            plain_rates.append(checked("plain", plain)["drain_per_s"])
            results.append(checked(name, result))
    return {name: summary(name, results, rates) | {"plain_per_s": rates} for name, (results, rates) in runs.items()}


def summary(name: str, runs: Sequence[Result], base_rates: Sequence[float]) -> Result:
    rates = [run["drain_per_s"] for run in runs]
    return {
        "jobs": runs[0]["jobs"],
        "drain_per_s": rates,
        "of_plain": round(median(map(truediv, rates, base_rates)), 3),
        "aim": SHAPES[name].aim,
        "cpu_us_per_execution": median(run["cpu_us_per_execution"]["total"] for run in runs),
        "node_mib": max(max(run["memory_mib"]["own_peak_while_draining"].values()) for run in runs),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("shapes", nargs="*", metavar="SHAPE", help=f"some of {', '.join(SHAPES)} (all)")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--pairs", action="store_true", help="run plain jobs seconds before each shape")
    parser.add_argument("--jobs", type=int, default=300_000)
    parser.add_argument("--out", type=Path, default=OUT / "shapes.json")
    arguments = parser.parse_args()
    if unknown := set(arguments.shapes) - set(SHAPES):
        parser.error(f"there is no shape {min(unknown)}; choose from {', '.join(SHAPES)}")
    names = arguments.shapes or list(SHAPES)
    if arguments.pairs and (observers := [name for name in names if name in OBSERVERS]):
        parser.error(f"{observers[0]} cannot run in pairs, because its extra load would slow both runs")
    shapes = (run_in_pairs if arguments.pairs else run_interleaved)(names, arguments.jobs, arguments.rounds)
    text = json.dumps({"benchmark": "shapes", **describe_run(None), "shapes": shapes}, indent=2)
    arguments.out.parent.mkdir(parents=True, exist_ok=True)
    arguments.out.write_text(text + "\n")
    print(text)


if __name__ == "__main__":
    main()
