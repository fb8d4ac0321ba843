"""Measures a bulk replay of a million dead letters, started by one `raftsched dead-letter replay` command.

    python -m bench.replay [--dead-letters N] [--kill-leader]

During the replay, new jobs are created in the same queue. `fresh_start_delay_ms` shows how much the replay delays them.
The exit code is 1 unless every dead letter was replayed.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from bench.support.fill import BATCH, QUEUE, Due, Registry, copy_store_to_nodes
from bench.support.machine import describe_run
from bench.support.measure import percentiles_ms
from raftsched.client import SyncClient
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased, SessionOpened
from raftsched.store import keys
from tests.cluster.harness import Cluster

FRESH_EVERY_S = 0.2
BLOCK = 1_000


def make_dead_letters(directory: Path, count: int) -> None:
    """Fills a store with `count` one-off jobs that have failed permanently."""
    registry = Registry(directory)
    now_ms = registry.now_ms
    try:
        hello = command_pb2.OpenSession(worker="outage", queues=[QUEUE], ttl_ms=10_000)
        opened = registry.apply(command_pb2.Command(open_session=hello))
        assert isinstance(opened, SessionOpened)
        lease = command_pb2.Lease(session=opened.session, queues=[QUEUE], limit=BLOCK)
        while (dead := registry.machine.counters.dead_letters) < count:
            if dead == registry.jobs:
                size = min(BATCH, count - dead)
                registry.add(size, [Due(now_ms, size)], later_ms=now_ms)
            registry.apply(command_pb2.Command(fire=command_pb2.Fire(shards=range(keys.SHARDS), limit=BLOCK)))
            leased = registry.apply(command_pb2.Command(lease=lease))
            assert isinstance(leased, Leased)
            fail = command_pb2.Fail()
            for execution in leased.executions:
                failure = fail.failures.add(token=leased.token, execution=execution, error="no route", permanent=True)
                failure.started_ms = failure.ended_ms = now_ms
            registry.apply(command_pb2.Command(fail=fail))
    finally:
        registry.close()


def replay(cluster: Cluster, client: SyncClient, *, kill_leader: bool) -> dict[str, Any]:
    command = [sys.executable, "-m", "raftsched", "--json", *(f"--node={address}" for address in client.addresses)]
    command += ["dead-letter", "replay", "--error", "no route", "--yes", "--wait"]
    began_s, fresh = time.monotonic(), []
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        while process.poll() is None:
            if any(action.changed for action in client.bulk_actions()):
                if kill_leader:
                    cluster.nodes[cluster.leader()].kill()
                    kill_leader = False
                fresh.append(client.create("noop").id)
            time.sleep(FRESH_EVERY_S)
        action = json.loads(process.communicate()[0])
    seconds = time.monotonic() - began_s
    cluster.wait_drained()
    runs = [run for job in fresh for run in client.executions(job, linearizable=True)]
    delays_ms = [(run.start_time - run.scheduled_for).total_seconds() * 1_000 for run in runs if run.start_time]
    return {
        "replayed": action["changed"],
        "seconds": round(seconds, 1),
        "per_second": round(action["changed"] / seconds),
        "fresh_start_delay_ms": percentiles_ms(delays_ms) if delays_ms else None,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--dead-letters", type=int, default=1_000_000, help="dead letters to replay (1,000,000)")
    parser.add_argument("--kill-leader", action="store_true", help="kill the leader once the replay has begun")
    parser.add_argument("--data", type=Path, help="parent directory for the nodes' data (a temporary directory)")
    parser.add_argument("--out", type=Path, help="also write the JSON result to this directory")
    arguments = parser.parse_args()
    count = arguments.dead_letters
    with tempfile.TemporaryDirectory(prefix="raftsched-replay-", dir=arguments.data) as directory:
        make_dead_letters(Path(directory) / "store", count)
        cluster = Cluster(
            Path(directory) / "cluster", nodes=3, session_ttl_ms=10_000, worker_app="bench.support.handlers:app"
        )
        try:
            copy_store_to_nodes(
                Path(directory) / "store", {number: cluster.data_dir(number) for number in cluster.nodes}
            )
            cluster.start().start_worker("worker-1")
            with SyncClient([*cluster.addresses.values()]) as client:
                measured = replay(cluster, client, kill_leader=arguments.kill_leader)
        finally:
            cluster.close()
    result = {"benchmark": "replay", **describe_run(arguments.data), "leader_killed": arguments.kill_leader}
    text = json.dumps(result | measured, indent=2)
    if arguments.out is not None:
        arguments.out.mkdir(parents=True, exist_ok=True)
        (arguments.out / f"replay_{count}.json").write_text(text + "\n")
    print(text)
    return 0 if measured["replayed"] == count else 1


if __name__ == "__main__":
    sys.exit(main())
