"""Measures the design's whole load on an old and large cluster, whose retention removes as much as the jobs add.

    python -m bench.day [--scale 0.01] [--prepare] [--release CHECKOUT]
    python -m bench.day capacity [--rate 3000]
    python -m bench.day operations [--rate 3000] [--only backup verify]

Scenarios:
* midnight: one node has 100 million jobs, and runs 10,000 executions a second. After three minutes, 2 million more come
  due in one second, while an earlier midnight expires. The run ends when the stored executions are level again.
* operations: three nodes have 10 million jobs, and run --rate executions a second. An operator takes a backup,
  verifies, restarts a follower, replaces a follower's disk, and replaces a follower with a new node.
* capacity: estimates the highest rate of that cluster, from how fast it makes up for an outage of two minutes.

A store is filled first, unless --stores has it. A single node runs on the store itself and uses it up, unless you give
--copy. The exit code is 1 if a tick was lost, if the midnight, a catch-up or an operation did not end, or if a job
started more than a minute late during the operations.

Output fields:
* ticks, lost, ran_twice: the ticks that were due, those that never succeeded, and the runs that repeated another.
  If the midnight does not drain, `lost` includes the ticks that are still waiting.
* drain_s: the time from the midnight until its last handler has succeeded.
* midnight_late_s: the time from the midnight to the first start of each of its jobs.
* level, is_level_again: the stored executions while retention keeps up, and whether they have returned to that.
* stored_by_second: the stored executions, by the time since the start.
* sessions, sessions_lost, sessions_lapsed: as in bench.fleet.
* restart_s: with one node, the time from its start after the run until it serves.
* operations: how long each took, and whether its node caught up; or else its error.
* phases: the following fields, for each part of the run. An operation's phase includes a rest after it.
* late_s: the time from an ordinary tick that was due in the phase to its first start.
* attempts_per_s: the handlers that ended. 2 % of the executions have two attempts.
* cpu_s, written_mib, read_mib: each process's CPU time, the bytes of its write calls, and its reads from the disk.
* node_mib, state_mib, log_mib: a node's highest private memory, and the final sizes of its store and its log on disk.
* cached_mib: the least of a node's store that was in the page cache. Some machines evict it although memory is free.
"""

import argparse
import json
import resource
import shutil
import signal
import sys
import tempfile
from contextlib import closing
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from bench.compare.packages import cache_directory
from bench.day.operations import OPERATIONS, have_passed, operations
from bench.day.plan import MOST_JOBS, Day
from bench.day.run import Run, Setup
from bench.day.scenarios import capacity, midnight
from bench.day.store import filled_store_of
from bench.fleet.scenarios import Checkout
from bench.support.machine import OUT, commit, describe_run

_OPERATED = Day(jobs=10_000_000, rate=3_000, due=0, age_s=300, normal_s=30, longest_s=3_000)
_OPERATED_SETUP = Setup(nodes=3, rest_s=15)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenario", nargs="?", default="midnight", choices=("midnight", "operations", "capacity"))
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies jobs, rates and history, not times (1)")
    parser.add_argument("--rate", type=int, help="operations, capacity: executions a second (3,000 times the scale)")
    parser.add_argument("--only", nargs="+", choices=OPERATIONS, help="operations: run only these, in this order")
    parser.add_argument("--workers", type=int, default=Setup().workers, help="Go workers with 32 slots each (500)")
    parser.add_argument("--release", type=Checkout.at, help="measure this other checkout, installed in its .venv")
    parser.add_argument("--prepare", action="store_true", help="only build the workers and fill the store")
    parser.add_argument("--copy", action="store_true", help="midnight: run on a copy, and keep the store")
    parser.add_argument(
        "--stores", type=Path, help="has the stores and a run's data (stores in $RAFTSCHED_BENCH_CACHE)"
    )
    parser.add_argument("--keep", action="store_true", help="keep the run's data and logs, as after an error")
    parser.add_argument("--out", type=Path, help="the result file (build/bench/day.json, or day_SCENARIO.json)")
    parser.add_argument("--append", action="store_true", help="add the result to that file, as one line")
    arguments = parser.parse_args()
    if arguments.scenario == "midnight" and arguments.rate is not None:
        parser.error("--rate is only for the scenarios operations and capacity; --scale sets the midnight's")
    if arguments.only and (arguments.scenario != "operations" or len(set(arguments.only)) < len(arguments.only)):
        parser.error("--only is for the scenario operations, and takes each operation once")
    if not 0.001 <= arguments.scale <= MOST_JOBS / Day().jobs:
        parser.error(f"--scale must be from 0.001 to {MOST_JOBS // Day().jobs}")
    if arguments.workers < 1 or (arguments.rate is not None and arguments.rate < 1):
        parser.error("--workers and --rate must be at least 1")
    return arguments


def plan_of(arguments: argparse.Namespace) -> tuple[Day, Setup]:
    day, setup = (Day(), Setup()) if arguments.scenario == "midnight" else (_OPERATED, _OPERATED_SETUP)
    jobs, rate, due = (round(size * arguments.scale) for size in (day.jobs, day.rate, day.due))
    day = replace(day, jobs=jobs, rate=arguments.rate or rate, due=due)
    return day, replace(setup, workers=arguments.workers, copy=arguments.copy)


def measure(run: Run, store: Path, arguments: argparse.Namespace) -> tuple[dict[str, Any], bool]:
    """Returns the scenario's figures, and whether it has passed."""
    if arguments.scenario == "midnight":
        figures = midnight(run, store)
        return figures, figures["drain_s"] is not None
    if arguments.scenario == "capacity":
        figures = capacity(run, store)
        return figures, figures["capacity_per_s"] is not None
    figures = operations(run, store, arguments.only or tuple(OPERATIONS))
    return figures, have_passed(figures)


def result_of(run: Run, figures: dict[str, Any]) -> dict[str, Any]:
    return asdict(run.day) | {"period_s": run.day.period_s, "level": run.day.level} | asdict(run.setup) | figures


def main() -> int:
    arguments = parse()
    # The nodes have their own process groups, so they end only if the run is closed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    checkout = arguments.release or Checkout()
    (day, setup), stores = plan_of(arguments), (arguments.stores or cache_directory() / "stores").resolve()
    checkout.go_workers("day")
    store = filled_store_of(checkout.python, day, stores)
    if arguments.prepare:
        print(store)
        return 0
    header = describe_run(stores) | {"version": checkout.version, "commit": commit(checkout.root)}
    directory = Path(tempfile.mkdtemp(prefix="run-", dir=stores))
    print(f"The data and logs are in {directory}.", file=sys.stderr)
    with closing(Run(checkout, day, setup, directory)) as run:
        figures, has_passed = measure(run, store, arguments)
    result = {"benchmark": "day", **header, "scenario": arguments.scenario, **result_of(run, figures)}
    print(json.dumps(result, indent=2))
    out = arguments.out or OUT / ("day.json" if arguments.scenario == "midnight" else f"day_{arguments.scenario}.json")
    out.parent.mkdir(parents=True, exist_ok=True)
    with out.open("a" if arguments.append else "w") as file:
        print(json.dumps(result, indent=None if arguments.append else 2), file=file)
    if not arguments.keep:
        shutil.rmtree(directory)
    return int(not has_passed or figures["lost"] > 0)


if __name__ == "__main__":
    sys.exit(main())
