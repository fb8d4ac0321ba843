"""A mixed midnight on three nodes with two workers, in turns with plain jobs.

python -m bench.midnight [--due 100000] [--registered 400000] [--also keys] [--spread-s 10] [--mixes 20] [--rounds 3]
"""

import argparse
import json
import sys
import tempfile
from pathlib import Path
from statistics import median
from typing import Any

from bench import hot_bucket
from bench.midnight.drain import SLOWEST_CREATES_PER_S, one_run
from bench.midnight.load import Load, add_options, loads_of
from bench.support.machine import describe_run

PLAIN_JOBS = 200_000


def in_turns(load: Load, arguments: argparse.Namespace) -> dict[str, Any]:
    plain = hot_bucket.parse([f"--jobs={PLAIN_JOBS}", f"--python={arguments.plain_python or arguments.python}"])
    plain_rates, runs = [], []
    for _ in range(arguments.rounds):
        plain_rates.append(hot_bucket.one_run(plain).result["drain_per_s"])
        with tempfile.TemporaryDirectory(prefix="raftsched-midnight-") as folder:
            runs.append(one_run(load, Path(folder) / "cluster", arguments.python, arguments.creates_per_s))
        print(plain_rates[-1], runs[-1]["drain_per_s"], runs[-1]["cpu_us_per_execution"], file=sys.stderr)
    rate = median(run["drain_per_s"] for run in runs)
    return {
        "due": load.due,
        "registered": load.registered,
        "traits": sorted(load.traits),
        "drain_per_s": rate,
        "of_plain": round(rate / median(plain_rates), 3),
        "plain_per_s": plain_rates,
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
    loads = [in_turns(load, arguments) for load in loads_of(arguments)]
    text = json.dumps({"benchmark": "midnight", **describe_run(None), "loads": loads}, indent=2)
    arguments.out.write_text(text + "\n")
    print(text)


if __name__ == "__main__":
    main()
