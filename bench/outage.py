"""Measures how soon cron jobs run again after a long outage of all nodes.

    python -m bench.outage [--days 30] [--each-second 100] [--others 10000]

Every job has a schedule of its own and the default catch-up policy. The other schedules tick each minute, quarter of an
hour, hour or day, in four time zones. The nodes are stopped, and restarted with their clocks ahead.

The result has the seconds from the election until each job's first handler starts: the first, the median and the last
of each kind of schedule. The exit code is 1 if the last job of all takes longer than `bound_s`.
"""

import argparse
import json
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

from bench.support.machine import describe_run
from bench.support.worker_log import read_starts
from raftsched.client import JobSpec, OverlapPolicy, SyncClient
from tests.cluster.clocks import Clock
from tests.cluster.harness import Cluster, Machine
from tests.waiting import sleep_while, until

BOUND_S = 5.0
WATCH_S = 30.0
ZONES = ("UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata")


def schedules(each_second: int, others: int) -> list[tuple[str, str]]:
    """Returns the kind and the cron expression of each job."""
    found = [("second", "* * * * * *")] * each_second
    for number in range(others):
        second, minute = number // 4 % 60, number // 240 % 60
        kinds = (
            ("minute", f"{second} * * * * *"),
            ("quarter", f"{second} {minute % 15}/15 * * * *"),
            ("hour", f"{second} {minute} * * * *"),
            ("day", f"{second} {minute} {number % 23} * * *"),
        )
        found.append(kinds[number % 4])
    return found


def measure(cluster: Cluster, clock: Clock, jobs: list[tuple[str, str]], days: int) -> dict[str, list[float]]:
    """Returns the seconds from the election to each job's first run, by kind of schedule."""
    cluster.start()
    # A schedule with an end of its own is shared with no other job. None starts before the outage.
    start = datetime.now(UTC) + timedelta(minutes=10)
    specs = [
        JobSpec(
            "of_job",
            cron=cron,
            time_zone=ZONES[number // 4 % len(ZONES)],
            start=start,
            end=start + timedelta(days=days + 1_000, seconds=number),
            overlap=OverlapPolicy.ALLOW,
        )
        for number, (_, cron) in enumerate(jobs)
    ]
    with SyncClient(list(cluster.addresses.values())) as client:
        ids = [job for at in range(0, len(specs), 500) for job in client.create_many(specs[at : at + 500])]
    worker = cluster.start_worker("worker")
    cluster.commit_states()
    for node in cluster.nodes.values():
        node.kill()
    clock.set_offset(days * 86_400)
    before = elections(cluster)
    for node in cluster.nodes.values():
        node.start()
    until(lambda: elections(cluster) > before, "a leader is elected", every_s=0.01)
    elected_s = time.time()
    sleep_while("the jobs run", WATCH_S)
    worker.terminate()
    first_ms = dict(sorted(read_starts(cluster.runs_directory), reverse=True))
    if missing := set(ids) - first_ms.keys():
        raise SystemExit(f"{len(missing)} jobs have not run within {WATCH_S:g} s")
    delays_s = defaultdict(list)
    for job, (kind, _) in zip(ids, jobs, strict=True):
        delays_s[kind].append(first_ms[job] / 1_000 - elected_s)
    return delays_s


def elections(cluster: Cluster) -> int:
    """Counts the elections in the nodes' logs. A status call would report them late, because a new leader is busy."""
    return sum(node.log_path.read_text().count("became leader") for node in cluster.nodes.values())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--days", type=int, default=30, help="length of the outage, at least 2 (30)")
    parser.add_argument("--each-second", type=int, default=100, help="schedules that tick each second (100)")
    parser.add_argument("--others", type=int, default=10_000, help="other schedules (10000)")
    parser.add_argument("--nodes", type=int, default=3, choices=(1, 3, 5))
    parser.add_argument("--data", type=Path, help="parent directory for the nodes' data (a temporary directory)")
    parser.add_argument("--out", type=Path, help="also write the JSON result to this directory")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="raftsched-outage-", dir=arguments.data) as directory:
        clock = Clock(Path(directory) / "clock")
        machines = {number: Machine(environment=clock.environment) for number in range(1, arguments.nodes + 1)}
        cluster = Cluster(
            Path(directory) / "cluster",
            nodes=arguments.nodes,
            machines=machines,
            session_ttl_ms=10_000,
            worker_app="bench.support.handlers:app",
        )
        with closing(cluster):
            delays_s = measure(cluster, clock, schedules(arguments.each_second, arguments.others), arguments.days)
    figures = {"first": min, "median": statistics.median, "last": max}
    result = {
        "benchmark": "outage",
        **describe_run(arguments.data),
        **{name: getattr(arguments, name) for name in ("days", "each_second", "others", "nodes")},
        "first_run_s": {
            kind: {name: round(figure(of_kind), 2) for name, figure in figures.items()}
            for kind, of_kind in delays_s.items()
        },
        "bound_s": BOUND_S,
        "within_bound": max(map(max, delays_s.values())) <= BOUND_S,
    }
    text = json.dumps(result, indent=2)
    if arguments.out is not None:
        arguments.out.mkdir(parents=True, exist_ok=True)
        (arguments.out / "outage.json").write_text(text + "\n")
    print(text)
    return 0 if result["within_bound"] else 1


if __name__ == "__main__":
    sys.exit(main())
