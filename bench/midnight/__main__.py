"""Measures the mixed workload on three nodes with two workers, and compares it with plain no-op jobs.

    python -m bench.midnight [--due 100000] [--registered 400000] [--also keys] [--spread-s 10] [--mixes 20]
    python -m bench.midnight --protected

The mixed workload consists of jobs with many different settings that all come due at once, as they do at midnight. A
trait is a group of such settings; docs/benchmark-methods.md lists the traits.

Output fields:
* drain_per_s: executions per second, from the first due time until the last completion is confirmed.
* of_plain: the median ratio of that rate to the rate of the preceding run of plain jobs.
* of_open: with --protected, the median ratio to the rate of a cluster without TLS and authentication.
* last_late_s: the time from the last due time until the last completion is confirmed.
* node_mib: the highest private memory of any node.

`python -m bench.hot_bucket --help` explains the other fields.
"""

import argparse
import json
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import Any

from bench import hot_bucket
from bench.midnight.drain import SLOWEST_CREATES_PER_S, one_run
from bench.midnight.load import Load, add_options, loads_of
from bench.support.machine import describe_run

PLAIN_JOBS = 200_000
LOADS_PER_PLAIN = 5


def measure(load: Load, arguments: argparse.Namespace, *, protected: bool = False) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(prefix="raftsched-midnight-") as directory:
        return one_run(
            load, Path(directory) / "cluster", arguments.python, arguments.creates_per_s, protected=protected
        )


def compare_protected(load: Load, arguments: argparse.Namespace) -> dict[str, Any]:
    """Runs the load with and without TLS and authentication in each round, alternating which comes first."""
    runs = []
    for number in range(arguments.rounds):
        order = (True, False) if number % 2 else (False, True)
        pair = {protected: measure(load, arguments, protected=protected) for protected in order}
        runs.append({**pair[True], "open_per_s": pair[False]["drain_per_s"], "open": pair[False]})
        print(number, pair[False]["drain_per_s"], pair[True]["drain_per_s"], file=sys.stderr)
    return summary(load, runs, against="open")


def run_interleaved(loads: Sequence[Load], arguments: argparse.Namespace) -> list[dict[str, Any]]:
    """Runs every load in each round, and compares each run with the most recent run of plain jobs."""
    plain = hot_bucket.parse([f"--jobs={PLAIN_JOBS}", f"--python={arguments.plain_python or arguments.python}"])
    runs: list[list[dict[str, Any]]] = [[] for _ in loads]
    for _ in range(arguments.rounds):
        for number, load in enumerate(loads):
            if number % LOADS_PER_PLAIN == 0:
                plain_per_s = hot_bucket.one_run(plain).result["drain_per_s"]
            run = measure(load, arguments)
            runs[number].append({**run, "plain_per_s": plain_per_s})
            print(number, plain_per_s, run["drain_per_s"], run["cpu_us_per_execution"], file=sys.stderr)
    return list(map(summary, loads, runs))


def summary(load: Load, runs: list[dict[str, Any]], against: str = "plain") -> dict[str, Any]:
    return {
        "due": load.due,
        "registered": load.registered,
        "traits": sorted(load.traits),
        "drain_per_s": median(run["drain_per_s"] for run in runs),
        f"of_{against}": round(median(run["drain_per_s"] / run[f"{against}_per_s"] for run in runs), 3),
        "runs": runs,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_options(parser)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument(
        "--creates-per-s",
        type=float,
        default=SLOWEST_CREATES_PER_S,
        help="lowest expected create rate; sets the due time",
    )
    parser.add_argument("--python", default=sys.executable, help="interpreter of nodes and workers")
    parser.add_argument("--plain-python", help="interpreter for the runs of plain jobs (--python)")
    parser.add_argument("--protected", action="store_true", help="measure the cost of TLS and authentication")
    parser.add_argument("--out", type=Path, help="by default midnight.json or midnight_protected.json in bench/results")
    arguments = parser.parse_args()
    if arguments.protected:
        name, loads = "midnight_protected", [compare_protected(load, arguments) for load in loads_of(arguments)]
    else:
        name, loads = "midnight", run_interleaved(loads_of(arguments), arguments)
    text = json.dumps({"benchmark": name, **describe_run(None), "loads": loads}, indent=2)
    (arguments.out or hot_bucket.RESULTS / f"{name}.json").write_text(text + "\n")
    print(text)


if __name__ == "__main__":
    main()
