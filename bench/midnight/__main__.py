"""A mixed midnight on three nodes with two workers, in turns with plain jobs.

python -m bench.midnight [--due 100000] [--registered 400000] [--also keys] [--spread-s 10] [--mixes 20] [--rounds 3]
python -m bench.midnight --protected    # in turns with the same load under TLS, the cluster secret and tokens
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
    """A protected run counts against the open run of its round. The two take turns at going first."""
    runs = []
    for number in range(arguments.rounds):
        order = (True, False) if number % 2 else (False, True)
        pair = {protected: measure(load, arguments, protected=protected) for protected in order}
        runs.append({**pair[True], "open_per_s": pair[False]["drain_per_s"], "open": pair[False]})
        print(number, pair[False]["drain_per_s"], pair[True]["drain_per_s"], file=sys.stderr)
    return summary(load, runs, against="open")


def run_interleaved(loads: Sequence[Load], arguments: argparse.Namespace) -> list[dict[str, Any]]:
    """Each round runs every load. A run counts against the run of plain jobs before it."""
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
        "--creates-per-s", type=float, default=SLOWEST_CREATES_PER_S, help="the slowest expected; sets the due time"
    )
    parser.add_argument("--python", default=sys.executable, help="interpreter of nodes and workers")
    parser.add_argument("--plain-python", help="the same for the plain jobs (--python)")
    parser.add_argument("--protected", action="store_true", help="compare a protected cluster with an open one")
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
