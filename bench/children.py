"""Measures a parent with a million children, many parents that wait, and a long chain.

    python -m bench.children [--children N] [--parents N] [--links N] [--only-chain]

Each case runs on a new node. One worker runs the parent, which spawns typed tasks, waits and adds up their results.
Another worker runs the children. Their queue is paused until all exist, so that creating them is no part of the drain.
The exit code is 1 if a target under `aims` was missed.

Output fields:
* plain, family: the same jobs without a parent and with one. `create_s` lasts until the node is idle again, `per_s` is
  the rate of the drain, and `finish_s` is the time from there to the parent's result.
* longest_step_ms: the CPU time of the slowest step of the node's core thread.
* parent_growth_mib: the peak private memory of the parent's worker, less its peak in a small first run.
* rate_ratio: the rate of `family` divided by that of `plain`.
* idle_percent, waiting_percent: the node's CPU use in percent of one core, when it is empty and with the waiting
  parents. Half of them wait for a child that is due in a month, and half for a signal, with a timeout of a month.
* chain: a parent that spawns one child, waits and reads its result, `links` times. `entries` counts Raft log entries.
"""

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from bench.idle import LATER_MS, WARM_UP_S, idle_percent
from bench.support.family_tasks import PARENTS, PARTS, chain, parent, part, take_rate
from bench.support.fill import QUEUE, Registry, copy_store_to_nodes, profile
from bench.support.machine import describe_run
from bench.support.memory import PeakWatch
from raftsched.client import SyncClient
from raftsched.internal.v1.command_pb2 import CheckWait, Command, CreateJobs, FailedExecution
from raftsched.model.limits import BATCH_MAX_JOBS
from raftsched.model.retry import WAITING_CLASS
from raftsched.state.results import Leased, SessionOpened, WaitChecked
from raftsched.store import keys
from raftsched.v1.child_pb2 import WAIT_OUTCOME_SUSPEND
from tests.cluster.harness import Cluster
from tests.waiting import until

AIMS = {
    "longest_step_ms": 250,
    "parent_growth_mib": 10,
    "rate_ratio": 0.7,
    "waiting_extra_percent": 0.5,
    "entries_per_link": 20,
}
WARM_UP_JOBS = 5_000
PARENTS_AT_ONCE = 1_000
DEADLINE_S = 900.0
BUSY_PERCENT = 10


@contextmanager
def node(directory: Path, store: Path | None = None) -> Iterator[tuple[Cluster, SyncClient]]:
    """Runs one node, which writes the times of its slowest steps to `directory / "steps"`."""
    app = "bench.support.family_tasks:app"
    with closing(Cluster(directory, nodes=1, session_ttl_ms=10_000, worker_app=app)) as cluster:
        cluster.nodes[1].command[1:3] = "-m", "bench.support.timed_node", str(directory / "steps")
        if store is not None:
            copy_store_to_nodes(store, {1: cluster.data_dir(1)})
        with SyncClient([cluster.start().addresses[1]]) as client:
            yield cluster, client


def drain(cluster: Cluster, client: SyncClient, count: int, *, has_parent: bool) -> dict[str, float]:
    """Creates `count` jobs in a paused queue, and then runs them."""
    client.pause_queue(PARTS)
    began_s = time.monotonic()
    if has_parent:
        (job,) = client.create_many([parent.prepare(count).spec])
        until(lambda: client.get(job).children, "the spawn is complete", DEADLINE_S, 0.25)
    else:
        for first in range(0, count, BATCH_MAX_JOBS):
            client.create_many([part.prepare(number).spec for number in range(first, count)[:BATCH_MAX_JOBS]])
    until(lambda: idle_percent(cluster, 1.0)["node-1"] < BUSY_PERCENT, "the node is idle", DEADLINE_S)
    figures = {"create_s": round(time.monotonic() - began_s, 1)}
    client.resume_queue(PARTS)

    def rate() -> float:
        (asked,) = client.create_many([take_rate.prepare(count).spec])
        return float(client.wait_result(asked, DEADLINE_S))

    figures["per_s"] = round(until(rate, "all jobs have run", DEADLINE_S, 1.0))
    if has_parent:
        drained_s = time.monotonic()
        assert int(client.wait_result(job, DEADLINE_S)) == sum(range(count))
        figures["finish_s"] = round(time.monotonic() - drained_s, 1)
    return figures


def measure_drain(directory: Path, count: int, *, has_parent: bool) -> dict[str, float]:
    with node(directory) as (cluster, client):
        cluster.start_worker(PARTS, f"--queue={PARTS}", f"--queue={QUEUE}")
        pids = {PARENTS: cluster.start_worker(PARENTS, f"--queue={PARENTS}").pid}
        with PeakWatch(lambda: pids).watching() as small:
            drain(cluster, client, WARM_UP_JOBS, has_parent=has_parent)
        with PeakWatch(lambda: pids).watching() as large:
            figures = drain(cluster, client, count, has_parent=has_parent)
    if has_parent:
        figures["parent_growth_mib"] = round(large.peaks_mib()[PARENTS] - small.peaks_mib()[PARENTS], 1)
    return figures | {"longest_step_ms": float((directory / "steps").read_text().split()[-1])}


def measure_chain(directory: Path, links: int) -> dict[str, float]:
    with node(directory) as (cluster, client):
        cluster.start_worker(PARENTS, f"--queue={PARENTS}", f"--queue={PARTS}")

        def run(length: int) -> None:
            (job,) = client.create_many([chain.prepare(length).spec])
            assert int(client.wait_result(job, DEADLINE_S)) == length

        # This run waits for the worker's start and its imports.
        run(1)
        first_index, began_s = client.status().applied_index, time.monotonic()
        run(links)
        total_s, entries = time.monotonic() - began_s, client.status().applied_index - first_index
    return {
        "links": links,
        "entries": entries,
        "entries_per_link": round(entries / links, 1),
        "total_s": round(total_s, 1),
    }


def add_waiting(registry: Registry, session: int, count: int) -> None:
    """Creates and leases parents, and suspends them with the commands that their worker would cause."""
    now_ms, profiles = registry.now_ms, [profile("noop")]
    registry.apply(Command(create_jobs=CreateJobs(profiles=profiles, jobs=[{"due_ms": now_ms}] * count)))
    registry.apply(Command(fire={"shards": range(keys.SHARDS), "limit": count}))
    lease = {"session": session, "queues": [QUEUE], "limit": count, "payload_bytes_limit": 1 << 20}
    leased = registry.apply(Command(lease=lease))
    assert isinstance(leased, Leased)
    assert len(leased.executions) == count
    child, snoozes = CreateJobs(profiles=profiles, jobs=[{"due_ms": now_ms + LATER_MS}]), []
    for execution in leased.executions:
        own: dict[str, Any] = {"execution": execution, "token": leased.token}
        if execution % 2:
            registry.apply(Command(spawn_children={**own, "upload": 1, "create": child, "last": True}))
        wait = CheckWait(**own) if execution % 2 else CheckWait(**own, signal="paid", timeout_ms=LATER_MS)
        checked = registry.apply(Command(check_wait=wait))
        assert isinstance(checked, WaitChecked)
        assert checked.outcome == WAIT_OUTCOME_SUSPEND
        snoozes.append(FailedExecution(**own, snooze=True, retry_after_ms=1, error_classes=[WAITING_CLASS]))
    registry.apply(Command(fail={"failures": snoozes}))
    registry.machine.commit()


def measure_waiting(directory: Path, parents: int, seconds: float) -> float:
    """Returns the CPU use of a node with this many waiting parents, in percent of one core."""
    with closing(Registry(directory / "registry")) as registry:
        opened = registry.apply(Command(open_session={"worker": "bench", "queues": [QUEUE], "ttl_ms": 10_000}))
        assert isinstance(opened, SessionOpened)
        for first in range(0, parents, PARENTS_AT_ONCE):
            add_waiting(registry, opened.session, min(PARENTS_AT_ONCE, parents - first))
        registry.apply(Command(close_session={"session": opened.session}))
        registry.machine.commit()
    with node(directory / "cluster", registry.directory) as (cluster, client):
        time.sleep(WARM_UP_S)
        percent = idle_percent(cluster, seconds)["node-1"]
        assert all(client.get_execution(execution).waiting for execution in range(1, parents + 1, 99))
    return round(percent, 2)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--children", type=int, default=1_000_000, help="children of the one parent (1,000,000)")
    parser.add_argument("--parents", type=int, default=100_000, help="waiting parents (100,000)")
    parser.add_argument("--links", type=int, default=1_000, help="links of the chain (1,000)")
    parser.add_argument("--only-chain", action="store_true", help="only measure and print the chain")
    parser.add_argument("--seconds", type=float, default=10.0, help="how long to measure an idle node (10)")
    parser.add_argument("--data", type=Path, help="parent directory for the nodes' data (a temporary directory)")
    parser.add_argument("--out", type=Path, help="also write the JSON result to this directory")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="raftsched-children-", dir=arguments.data) as directory:
        chained = measure_chain(Path(directory, "chain"), arguments.links)
        is_linear = chained["entries_per_link"] <= AIMS["entries_per_link"]
        if arguments.only_chain:
            print(json.dumps({"chain": chained}, indent=2))
            return 0 if is_linear else 1
        plain = measure_drain(Path(directory, "plain"), arguments.children, has_parent=False)
        family = measure_drain(Path(directory, "family"), arguments.children, has_parent=True)
        print(json.dumps({"plain": plain, "family": family}), file=sys.stderr, flush=True)
        idle = measure_waiting(Path(directory, "idle"), 0, arguments.seconds)
        waiting = measure_waiting(Path(directory, "waiting"), arguments.parents, arguments.seconds)
    ratio = family["per_s"] / plain["per_s"]
    result = {
        "benchmark": "children",
        **describe_run(arguments.data),
        "children": arguments.children,
        "plain": plain,
        "family": family,
        "rate_ratio": round(ratio, 2),
        "parents": arguments.parents,
        "idle_percent": idle,
        "waiting_percent": waiting,
        "chain": chained,
        "aims": AIMS,
        "aims_met": all(family[name] <= AIMS[name] for name in ("longest_step_ms", "parent_growth_mib"))
        and is_linear
        and ratio >= AIMS["rate_ratio"]
        and waiting - idle <= AIMS["waiting_extra_percent"],
    }
    text = json.dumps(result, indent=2)
    if arguments.out is not None:
        arguments.out.mkdir(parents=True, exist_ok=True)
        (arguments.out / "children.json").write_text(text + "\n")
    print(text)
    return 0 if result["aims_met"] else 1


if __name__ == "__main__":
    sys.exit(main())
