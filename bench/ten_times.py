"""Checks that costs grow linearly, by running each case at its usual size and at ten times that size.

    python -m bench.ten_times [--case NAME]

The exit code is 1 if the CPU time per unit (job, worker or queue) more than doubles in any stage, or if memory grows
more than tenfold.

The case `payloads` needs 27 GB of disk. MALLOC_TOP_PAD_=67108864 in the environment reduces its page faults.
"""

import argparse
import json
import multiprocessing
import os
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

from bench.support import ten_times_node, ten_times_state
from bench.support.machine import describe_run
from bench.support.measure import read_process
from bench.support.memory import PeakWatch
from raftsched.model.limits import HOUR_MS
from raftsched.node.open_files import raise_open_files_limit
from tests.cluster.harness import Cluster

USUAL_SIZES = {"due_jobs": 2_000_000, "workers": 1_000, "queues": 10_000, "history": 100_000, "payloads": 10_000}
NODE_CASES = {"workers": ten_times_node.workers, "queues": ten_times_node.queues}
STATE_MACHINE_CASES = {
    "due_jobs": ten_times_state.due_jobs,
    "history": ten_times_state.history,
    "payloads": ten_times_state.payloads,
}
FACTOR = 10
# The cost per unit grows by a factor of 1 for linear work, and of 10 for quadratic work. The limit allows for deeper
# B-trees, colder caches and noise.
MOST_GROWTH_PER_UNIT = 2.0


def run(case: str, size: int, data: Path | None) -> dict[str, Any]:
    """Runs a case once, and removes its data."""
    with tempfile.TemporaryDirectory(prefix="raftsched-ten-times-", dir=data) as directory:
        if case in STATE_MACHINE_CASES:
            return measure(STATE_MACHINE_CASES[case](Path(directory), size), size, os.getpid())
        # Sessions last longer than the run, so workers need no periodic heartbeats, and a heartbeat can be measured as
        # a separate stage.
        with closing(Cluster(Path(directory), nodes=1, session_ttl_ms=HOUR_MS)) as cluster:
            cluster.start()
            return measure(NODE_CASES[case](cluster.addresses[1], size), size, cluster.nodes[1].pid)


def measure(stages: Iterator[str], size: int, pid: int) -> dict[str, Any]:
    cpu_us = {}
    with PeakWatch(lambda: {"own": pid}).watching() as memory:
        before_s = read_process(pid).cpu_s
        for stage in stages:
            after_s = read_process(pid).cpu_s
            units = ten_times_node.LONE_JOBS if stage == ten_times_node.LONE_STAGE else size
            cpu_us[stage] = round((after_s - before_s) * 1e6 / units, 1)
            before_s = after_s
    return {"size": size, "cpu_us_per_unit": cpu_us, "own_mib": memory.peaks_mib()["own"]}


def compare(usual: dict[str, Any], large: dict[str, Any]) -> dict[str, Any]:
    """Compares the results at both sizes. Skips stages that were too short to measure at the usual size."""
    growth = {
        stage: round(large["cpu_us_per_unit"][stage] / cpu_us, 2)
        for stage, cpu_us in usual["cpu_us_per_unit"].items()
        if cpu_us
    }
    is_linear = max(growth.values(), default=0) <= MOST_GROWTH_PER_UNIT
    within_bound = is_linear and large["own_mib"] <= FACTOR * usual["own_mib"]
    return {"usual": usual, "ten_times": large, "growth_per_unit": growth, "within_bound": within_bound}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--case", choices=USUAL_SIZES, action="append", help="may be repeated (all)")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies all sizes (1)")
    parser.add_argument("--data", type=Path, help="parent directory for up to 27 GB of data (a temporary directory)")
    parser.add_argument("--out", type=Path, help="also write the JSON result to this directory")
    arguments = parser.parse_args()
    raise_open_files_limit()
    passed = True
    # Each run gets a new process, so that earlier runs do not affect its memory measurement.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as pool:
        for case in arguments.case or USUAL_SIZES:
            result = {"benchmark": "ten_times", "case": case, **describe_run(arguments.data)}
            size = max(1, round(USUAL_SIZES[case] * arguments.scale))
            result |= compare(
                *[pool.submit(run, case, each, arguments.data).result() for each in (size, FACTOR * size)]
            )
            passed &= result["within_bound"]
            text = json.dumps(result, indent=2)
            print(text, flush=True)
            if arguments.out is not None:
                arguments.out.mkdir(parents=True, exist_ok=True)
                (arguments.out / f"ten_times_{case}.json").write_text(text + "\n")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
