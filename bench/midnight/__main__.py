"""Measures the mixed workload on a cluster with two workers.

    python -m bench.midnight [--due 100000] [--registered 400000] [--also keys] [--spread-s 10] [--mixes 20]
    python -m bench.midnight --protected
    python -m bench.midnight --due 2000000 --registered 10000000 --nodes 1 --stores DIRECTORY

The mixed workload consists of jobs with many different settings that all come due at once, as they do at midnight. A
trait is a group of such settings; bench/README.md lists the traits.

Output fields:
* drain_per_s: executions per second, from the first due time until the last completion is confirmed.
* of_open: with --protected, the median ratio to the rate of a cluster without TLS and authentication.
* written_bytes_per_execution: what each node wrote to its log and store during the drain.
* stored_bytes_per_job, stored_bytes_per_execution: the used pages of one node's store before the drain, and their
  growth during it.
* last_late_s: the time from the last due time until the last completion is confirmed.
* node_mib: the highest private memory of any node.
* start_delay_ms: the time from the first due time to the handler call, by the worker's clock.
* cpu_us_per_execution: each process's user and system time, from 1 s before the due time to the end.
* disk_bytes_per_execution: the growth of one node's files. LMDB reuses pages, so this is less than the bytes written.
* commits: the LMDB commits of each node's log and store during the drain. Each flushes the disk at least once.
"""

import argparse
import json
import sys
import tempfile
from dataclasses import fields, replace
from pathlib import Path
from statistics import median
from typing import Any

from bench.midnight.drain import SLOWEST_CREATES_PER_S, Setup, one_run
from bench.midnight.load import Load, add_options, loads_of
from bench.midnight.stores import filled_store_of
from bench.support.machine import OUT, describe_run


def measure(load: Load, setup: Setup) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(prefix="raftsched-midnight-") as directory:
        return one_run(load, Path(directory) / "cluster", setup)


def run_in_pairs(load: Load, setup: Setup, baseline: Setup, against: str, rounds: int) -> dict[str, Any]:
    """Runs the load with both setups in each round, alternating which comes first. `against` names the baseline."""
    runs = []
    for number in range(rounds):
        pair = {one: measure(load, one) for one in ((setup, baseline) if number % 2 else (baseline, setup))}
        runs.append({**pair[setup], f"{against}_per_s": pair[baseline]["drain_per_s"], against: pair[baseline]})
        print(number, pair[baseline]["drain_per_s"], pair[setup]["drain_per_s"], file=sys.stderr)
    return summary(load, runs, against)


def summary(load: Load, runs: list[dict[str, Any]], against: str | None = None) -> dict[str, Any]:
    ratios = [run["drain_per_s"] / run[f"{against}_per_s"] for run in runs if against]
    return {
        "due": load.due,
        "registered": load.registered,
        "spread_s": load.spread_s,
        "traits": sorted(load.traits),
        "drain_per_s": median(run["drain_per_s"] for run in runs),
        **({f"of_{against}": round(median(ratios), 3)} if against else {}),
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
    parser.add_argument("--nodes", type=int, default=3, choices=(1, 3))
    parser.add_argument(
        "--handler-ms",
        type=float,
        default=0.0,
        help="each handler sleeps this long; 20 allows 10,000 executions a second",
    )
    parser.add_argument("--stores", type=Path, help="start from filled stores, which this directory caches")
    parser.add_argument(
        "--start-s",
        type=int,
        default=Setup().start_s,
        help="with --stores, the time for nodes and workers to start (20)",
    )
    parser.add_argument("--prepare", action="store_true", help="with --stores, only fill the stores")
    parser.add_argument("--protected", action="store_true", help="measure the cost of TLS and authentication")
    parser.add_argument("--out", type=Path, help="by default midnight.json or midnight_protected.json in build/bench")
    arguments = parser.parse_args()
    if arguments.stores and (arguments.protected or arguments.start_s >= 60):
        parser.error("--stores needs a --start-s below 60, and shifts the clock, which --protected does not allow")
    if arguments.prepare:
        if not arguments.stores:
            parser.error("--prepare needs --stores")
        for load in loads_of(arguments):
            print(filled_store_of(arguments.python, load, arguments.stores))
        return
    setup = Setup(**{field.name: getattr(arguments, field.name) for field in fields(Setup)})
    name, wanted, rounds = (
        "midnight_protected" if setup.protected else "midnight",
        loads_of(arguments),
        arguments.rounds,
    )
    if arguments.protected:
        loads = [run_in_pairs(load, setup, replace(setup, protected=False), "open", rounds) for load in wanted]
    else:
        loads = [summary(load, [measure(load, setup) for _ in range(rounds)]) for load in wanted]
    text = json.dumps({"benchmark": name, **describe_run(None), "loads": loads}, indent=2)
    out = arguments.out or OUT / f"{name}.json"
    out.parent.mkdir(parents=True, exist_ok=True)
    out.write_text(text + "\n")
    print(text)


if __name__ == "__main__":
    main()
