"""Measures Celery on raftsched and on a Redis that flushes every write, in turns.

    python -m bench.celery [CASE...] [--rounds 5]
    python -m bench.celery drain --pool gevent --concurrency 100 --task-ms 20 --acks-late

Cases, whose settings the options override:
* drain: stock Celery workers drain a backlog of empty tasks.
* work: the same with tasks of 200 ms.
* work-stored: those tasks with a prefetch multiplier of 1, and with their results stored in the broker.
* senders: 20 processes call `delay` in a loop, and there are no workers.
* one-sender: the same with one process.
* update-state: one task calls `update_state` every 50 ms.

The exit code is 1 if a run gave no figure, if a task was lost or ran twice, or if a ratio is below its `aim`.

Output fields, for each case:
* load: the case's settings.
* ratio: raftsched's rate divided by that of Redis in the same round, as the median over the rounds.
* redis, raftsched: the median of each figure. `rounds` has the figures of every run.
* per_s: the tasks that ran, or the sends that were accepted, in a second.
* cpu_us: the CPU time for each task, of the workers or senders with their child processes, and of all the broker's
  nodes.
* latency_ms: the duration of `delay` or `update_state`.
* lost, ran_twice: accepted tasks that the broker lacks or that never ran, and tasks that ran more than once. Beside the
  medians, these are sums.
"""

import argparse
import importlib.metadata
import json
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import asdict, fields, replace
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from bench.celery.brokers import BROKERS, running_broker
from bench.celery.measure import Load, measure_drain, measure_reports, measure_sends
from bench.compare.packages import CannotInstall
from bench.fleet.meter import NoFigure
from bench.support.machine import describe_run


class Case(NamedTuple):
    """A load without senders or reports is a drain. `aim` is the lowest ratio that the case should reach."""

    load: Load
    aim: float = 0.0


_WORK = Load(task_ms=200, concurrency=4, backlog=320)
CASES = {
    "drain": Case(Load()),
    "work": Case(_WORK, aim=0.9),
    "work-stored": Case(replace(_WORK, prefetch_multiplier=1, stores_results=True), aim=0.9),
    "senders": Case(Load(senders=20)),
    "one-sender": Case(Load(senders=1)),
    "update-state": Case(Load(reports=200)),
}
_FAULTS = ("lost", "ran_twice")

# The figures of one case in one round, by broker.
Round = dict[str, dict[str, Any]]


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", metavar="CASE", help="the cases to measure (all)")
    parser.add_argument("--rounds", type=int, default=1, help="each takes about two minutes (1)")
    parser.add_argument("--nodes", type=int, choices=(1, 3, 5), help="raftsched's nodes (1)")
    parser.add_argument("--pool", choices=("prefork", "threads", "solo", "gevent"))
    parser.add_argument("--acks-late", action="store_const", const=True, help="set task_acks_late")
    parser.add_argument("--stores-results", action="store_const", const=True, help="store results in the broker")
    for name, meaning in {
        "workers": "`celery worker` commands",
        "concurrency": "tasks that each worker runs at once",
        "prefetch_multiplier": "worker_prefetch_multiplier",
        "task_ms": "time for which a task sleeps",
        "backlog": "tasks to drain",
        "senders": "processes that send",
        "send_s": "time for which senders are measured",
        "reports": "calls of update_state to measure",
    }.items():
        parser.add_argument(f"--{name.replace('_', '-')}", type=type(getattr(Load(), name)), help=meaning)
    parser.add_argument("--data", type=Path, help="put each run's data and logs below this directory")
    arguments = parser.parse_args()
    if not set(arguments.cases) <= set(CASES):
        parser.error(f"a case is one of {', '.join(CASES)}")
    for name in ("rounds", "workers", "concurrency", "prefetch_multiplier", "backlog", "senders", "send_s"):
        if (value := getattr(arguments, name)) is not None and value <= 0:
            parser.error(f"--{name.replace('_', '-')} must be above 0")
    if (arguments.task_ms or 0) < 0:
        parser.error("--task-ms must be at least 0")
    return arguments


def load_of(case: str, arguments: argparse.Namespace) -> Load:
    usual = CASES[case].load
    given = {one.name: value for one in fields(Load) if (value := getattr(arguments, one.name)) is not None}
    given["reports"] = usual.reports and given.get("reports", usual.reports)
    return replace(usual, **given) if usual.senders else replace(usual, **given | {"senders": 0})


def measure(name: str, load: Load, data: Path | None) -> dict[str, Any]:
    with (
        tempfile.TemporaryDirectory(prefix="raftsched-celery-", dir=data) as directory,
        running_broker(name, load.nodes, Path(directory)) as broker,
    ):
        if load.reports:
            return measure_reports(broker, load.reports, Path(directory))
        if load.senders:
            return measure_sends(broker, load.senders, load.send_s, Path(directory))
        return measure_drain(broker, load, Path(directory))


def combined(runs: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Returns the median of each figure, and the sum of each fault."""
    figures = {}
    for name, first in runs[0].items():
        values = [run[name] for run in runs]
        combine = combined if isinstance(first, dict) else sum if name in _FAULTS else median
        figures[name] = combine(values)
    return figures


def summary(case: str, load: Load, rounds: Sequence[Round]) -> dict[str, Any]:
    ratio = median(one["raftsched"]["per_s"] / one["redis"]["per_s"] for one in rounds)
    return {
        "load": asdict(load),
        "ratio": round(ratio, 3),
        "aim": CASES[case].aim,
        **combined(rounds),
        "rounds": rounds,
    }


def main() -> int:
    arguments = parse()
    loads = {case: load_of(case, arguments) for case in arguments.cases or CASES}
    rounds: dict[str, list[Round]] = {case: [] for case in loads}
    try:
        for number in range(arguments.rounds):
            for case, earlier in rounds.items():
                earlier.append({})
                for name in reversed(BROKERS) if number % 2 else BROKERS:
                    earlier[-1][name] = measure(name, loads[case], arguments.data)
                    print(f"round {number + 1}, {case}, {name}: {json.dumps(earlier[-1][name])}", file=sys.stderr)
    except (CannotInstall, NoFigure) as error:
        print(error, file=sys.stderr)
        return 1
    cases = {case: summary(case, loads[case], figures) for case, figures in rounds.items()}
    versions = {name: importlib.metadata.version(name) for name in ("celery", "kombu", "redis")}
    header = {"benchmark": "celery", **describe_run(arguments.data), "packages": versions}
    print(json.dumps(header | cases, indent=2))
    has_faults = any(one[name].get(fault) for one in cases.values() for name in BROKERS for fault in _FAULTS)
    return int(has_faults or any(one["ratio"] < one["aim"] for one in cases.values()))


if __name__ == "__main__":
    sys.exit(main())
