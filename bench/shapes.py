"""The hot bucket in each ordinary shape, against its aim. Shapes take turns, and every aim is a ratio of medians.

python -m bench.shapes [SHAPE ...] [--rounds 3] [--jobs 300000]
"""

import argparse
import json
import sys
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from bench import hot_bucket
from bench.machine import describe_machine
from tests.released.releases import RELEASES


class Shape(NamedTuple):
    """Options of bench.hot_bucket, the aim as a share of the plain rate, and the share of --jobs to run."""

    options: str
    aim: float | None
    size: float = 1.0


SHAPES = {
    "plain": Shape("", None),
    "first-release": Shape("", None),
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
    "page-requests": Shape("--repeat-pages", 0.95),
}


def run(name: str, jobs: int) -> dict[str, Any]:
    jobs = round(jobs * SHAPES[name].size)
    options = [f"--jobs={jobs}", *SHAPES[name].options.format(jobs=jobs).split()]
    if name == "first-release":
        options.append(f"--python={RELEASES[0].python}")
    arguments = hot_bucket.parse(options)
    result = hot_bucket.one_run(arguments).result
    assert hot_bucket.all_ran(result, arguments.jobs), result
    print(name, result["drain_per_s"], result["cpu_us_per_execution"], result.get("observers", ""), file=sys.stderr)
    return result


def summary(name: str, runs: list[dict[str, Any]], plain_per_s: float) -> dict[str, Any]:
    rates = [run["drain_per_s"] for run in runs]
    return {
        "jobs": runs[0]["jobs"],
        "drain_per_s": rates,
        "of_plain": round(median(rates) / plain_per_s, 2),
        "aim": SHAPES[name].aim,
        "cpu_us_per_execution": median(run["cpu_us_per_execution"]["total"] for run in runs),
        "node_mib": max(max(run["memory_mib"]["own_peak_while_draining"].values()) for run in runs),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("shapes", nargs="*", metavar="SHAPE", help=f"some of {', '.join(SHAPES)} (all)")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--jobs", type=int, default=300_000)
    parser.add_argument("--out", type=Path, default=hot_bucket.RESULTS / "shapes.json")
    arguments = parser.parse_args()
    if unknown := set(arguments.shapes) - set(SHAPES):
        parser.error(f"there is no shape {min(unknown)}; choose from {', '.join(SHAPES)}")
    runs: dict[str, list[dict[str, Any]]] = {name: [] for name in ("plain", *(arguments.shapes or SHAPES))}
    for _ in range(arguments.rounds):
        for name, results in runs.items():
            results.append(run(name, arguments.jobs))
    plain_per_s = median(result["drain_per_s"] for result in runs["plain"])
    shapes = {name: summary(name, results, plain_per_s) for name, results in runs.items()}
    text = json.dumps({"benchmark": "shapes", **describe_machine(None), "shapes": shapes}, indent=2)
    arguments.out.write_text(text + "\n")
    print(text)


if __name__ == "__main__":
    main()
