"""Compares the rate of sends with job keys to that of sends without, and checks that no row of a key remains.

    python -m bench.job_keys [--sends 1000000] [--single-sends 30000] [--callers 64] [--nodes 1] [--rounds 3]

Each case gets a new cluster: `no_key`, `different_keys` (one for each send) and `hot_key` (one for all). The sends go
through the Python SDK, and are due in an hour. The exit code is 1 if a share is below its aim, or a row remains.

Output fields:
* batches: --sends jobs, sent with create_many.
* single: --single-sends further jobs, from concurrent callers that share a client and send one job after another.
* share: the rate as a share of that of `no_key`. cpu_share is the same for the CPU time of the client and the nodes,
  which depends less on other load.
* median_shares: the median of each share over the rounds, which the aim applies to.
* key_rows: in a further cluster, the rows of keys before and after a worker has run --run-jobs jobs.
"""

import argparse
import asyncio
import json
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Any

import lmdb

from bench.support.machine import describe_run
from bench.support.measure import environments, take_snapshot, used_between
from raftsched.client import Client, JobSpec, SyncClient
from tests.cluster.harness import Cluster

SHARE_AIM = 0.7
DELAY_S = 3_600
WARM_UP = 1_000

KEYS: dict[str, Callable[[int], str | None]] = {
    "no_key": lambda _: None,
    "different_keys": lambda number: f"post-{number}",
    "hot_key": lambda _: "post",
}


@contextmanager
def new_cluster(arguments: argparse.Namespace) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="raftsched-keys-", dir=arguments.data) as directory:
        app = "bench.support.handlers:app"
        with Cluster(
            Path(directory), nodes=arguments.nodes, session_ttl_ms=10_000, worker_app=app
        ).running() as cluster:
            yield cluster


def specs(case: str, first: int, count: int, delay_s: int = DELAY_S) -> Iterator[JobSpec]:
    for number in range(first, first + count):
        yield JobSpec("noop", payload=b'{"post": %d}' % number, delay=delay_s, key=KEYS[case](number))


async def send_singly(client: Client, jobs: Iterator[JobSpec], callers: int) -> None:
    async def caller() -> None:
        for job in jobs:
            await client.create_spec(job)

    await asyncio.gather(*(caller() for _ in range(callers)))


async def timed(cluster: Cluster, sending: Awaitable[object], count: int) -> dict[str, Any]:
    before, began_s, began_cpu_s = take_snapshot(cluster), time.monotonic(), time.process_time()
    await sending
    cluster.commit_states()
    seconds, cpu_s = time.monotonic() - began_s, {"client": time.process_time() - began_cpu_s}
    cpu_s |= {name: used.cpu_s for name, used in used_between(before, take_snapshot(cluster)).items()}
    return {
        "per_s": round(count / seconds),
        "cpu_us_per_send": {name: round(used_s / count * 1e6, 1) for name, used_s in cpu_s.items()},
    }


async def measure(cluster: Cluster, case: str, arguments: argparse.Namespace) -> dict[str, dict[str, Any]]:
    many, single = arguments.sends, arguments.single_sends
    async with Client([*cluster.addresses.values()]) as client:
        await client.create_many(specs(case, -WARM_UP, WARM_UP))
        return {
            "batches": await timed(cluster, client.create_many(specs(case, 0, many)), many),
            "single": await timed(cluster, send_singly(client, specs(case, many, single), arguments.callers), single),
        }


def one_round(arguments: argparse.Namespace) -> dict[str, dict[str, dict[str, Any]]]:
    cases = {}
    for case in KEYS:
        with new_cluster(arguments) as cluster:
            cases[case] = asyncio.run(measure(cluster, case, arguments))
        for form, own in cases[case].items():
            plain = cases["no_key"][form]
            own["share"] = round(own["per_s"] / plain["per_s"], 2)
            own["cpu_share"] = round(sum(plain["cpu_us_per_send"].values()) / sum(own["cpu_us_per_send"].values()), 2)
    return cases


def count_key_rows(cluster: Cluster) -> int:
    cluster.commit_states()
    (state,) = (path for path in environments(cluster.data_dir(1)) if "log" not in path.name)
    with lmdb.open(str(state), readonly=True, max_dbs=1, lib_version=0) as opened:
        table = opened.open_db(b"job_keys", create=False)
        with opened.begin() as transaction:
            return int(transaction.stat(table)["entries"])


def run_jobs(cluster: Cluster, count: int) -> dict[str, int]:
    with SyncClient([*cluster.addresses.values()]) as client:
        client.create_many(specs("different_keys", 0, count, delay_s=0))
    before = count_key_rows(cluster)
    cluster.start_worker("worker")
    cluster.wait_drained(deadline_s=600)
    return {"before": before, "after": count_key_rows(cluster)}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sends", type=int, default=1_000_000, help="sends in batches, for each case")
    parser.add_argument("--single-sends", type=int, default=30_000, help="single sends, for each case")
    parser.add_argument("--callers", type=int, default=64, help="concurrent callers of the single sends (64)")
    parser.add_argument("--run-jobs", type=int, default=100_000, help="jobs that run, for the count of rows")
    parser.add_argument("--rounds", type=int, default=3, help="how often the cases run, in turns (3)")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3, 5))
    parser.add_argument("--data", type=Path, help="parent directory for the nodes' data (a temporary directory)")
    arguments = parser.parse_args()
    rounds = [one_round(arguments) for _ in range(arguments.rounds)]
    shares = {
        case: {form: median(one[case][form]["share"] for one in rounds) for form in forms}
        for case, forms in rounds[0].items()
    }
    with new_cluster(arguments) as cluster:
        key_rows = run_jobs(cluster, arguments.run_jobs)
    lowest = min(share for forms in shares.values() for share in forms.values())
    document = {
        "benchmark": "job_keys",
        **describe_run(arguments.data),
        **{name: getattr(arguments, name) for name in ("nodes", "sends", "single_sends", "callers")},
        "median_shares": shares,
        "rounds": rounds,
        "key_rows": key_rows,
        "aims": {"share": SHARE_AIM},
        "aims_met": lowest >= SHARE_AIM and not key_rows["after"],
    }
    print(json.dumps(document, indent=2))
    return 0 if document["aims_met"] else 1


if __name__ == "__main__":
    sys.exit(main())
