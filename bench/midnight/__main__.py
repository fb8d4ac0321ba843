"""A mixed midnight on three nodes with two workers, in turns with plain jobs.

python -m bench.midnight [--due 100000] [--registered 400000] [--also keys] [--spread-s 10] [--mixes 20] [--rounds 3]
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


def in_turns(loads: Sequence[Load], arguments: argparse.Namespace) -> list[dict[str, Any]]:
    """Each round runs every load. A run counts against the run of plain jobs before it."""
    plain = hot_bucket.parse([f"--jobs={PLAIN_JOBS}", f"--python={arguments.plain_python or arguments.python}"])
    runs: list[list[dict[str, Any]]] = [[] for _ in loads]
    for _ in range(arguments.rounds):
        for number, load in enumerate(loads):
            if number % LOADS_PER_PLAIN == 0:
                plain_per_s = hot_bucket.one_run(plain).result["drain_per_s"]
            with tempfile.TemporaryDirectory(prefix="raftsched-midnight-") as folder:
                run = one_run(load, Path(folder) / "cluster", arguments.python, arguments.creates_per_s)
            runs[number].append({**run, "plain_per_s": plain_per_s})
            print(number, plain_per_s, run["drain_per_s"], run["cpu_us_per_execution"], file=sys.stderr)
    return list(map(summary, loads, runs))


def summary(load: Load, runs: list[dict[str, Any]]) -> dict[str, Any]:
    return {
        "due": load.due,
        "registered": load.registered,
        "traits": sorted(load.traits),
        "drain_per_s": median(run["drain_per_s"] for run in runs),
        "of_plain": round(median(run["drain_per_s"] / run["plain_per_s"] for run in runs), 3),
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
    parser.add_argument("--out", type=Path, default=hot_bucket.RESULTS / "midnight.json")
    arguments = parser.parse_args()
    loads = in_turns(loads_of(arguments), arguments)
    text = json.dumps({"benchmark": "midnight", **describe_run(None), "loads": loads}, indent=2)
    arguments.out.write_text(text + "\n")
    print(text)


if __name__ == "__main__":
    main()
