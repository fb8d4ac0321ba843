"""Measures the state machine's CPU time per execution of the mixed workload, without Raft, gRPC or workers.

    python -m bench.midnight.state [--due 100000] [--also keys] [--mixes 20] [--profile] [--pages]

It prints one JSON object per load. `us` has the microseconds per execution for each command, and for store commits.
`written_bytes` has the bytes per execution that the commits wrote: in total, and with --pages for each table.
"""

import argparse
import cProfile
import json
import os
import shutil
import tempfile
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from bench.apply_hot_path import Bench, print_profile
from bench.midnight.load import QUEUES, Load, add_options, loads_of
from bench.midnight.stores import DUE_MS, filled_store
from bench.support.dirty_pages import DirtyPages
from bench.support.fill import flush_and_reload
from bench.support.measure import read_process
from raftsched.dispatch.fire_loop import FIRE_LIMIT
from raftsched.dispatch.worker_messages import ack_commands, fail_commands
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Fired, Leased, SessionOpened
from raftsched.store import keys
from raftsched.v1 import worker_pb2

STAGES = ("fire", "lease", "ack", "fail", "commit")
# The simulated clock advances as if this many executions finished per second.
PACE_PER_S = 20_000
# The number of leases that the simulated workers have in flight.
LEASES_IN_FLIGHT = 6


class CountingBench(Bench):
    """A `Bench` that, with `counts_pages`, counts the pages that its commits write."""

    def __init__(self, directory: Path, commit_every: int, *, counts_pages: bool) -> None:
        super().__init__(directory, commit_every)
        self.pages = DirtyPages(directory) if counts_pages else None

    def commit(self) -> None:
        super().commit()
        if self.pages is not None:
            self.pages.count()


def drain(bench: Bench, load: Load, lease_size: int, due_ms: int = DUE_MS) -> None:
    """Runs all due executions, with the sequence of commands that a node and two busy workers would produce."""
    bench.now_ms = due_ms
    opening = command_pb2.Command(open_session={"worker": "bench", "queues": QUEUES, "ttl_ms": 3_600_000})
    opened = bench.apply("other", opening, 0)
    assert isinstance(opened, SessionOpened)
    in_flight: deque[Leased] = deque()
    queues, done, shards = deque(QUEUES), 0, range(keys.SHARDS)
    while done < load.due:
        bench.now_ms += max(1, 1_000 * lease_size // PACE_PER_S)
        assert bench.now_ms < due_ms + 1_200_000, f"only {done} of {load.due} executions ran"
        if (bench.machine.next_due_ms(shards) or keys.MAX_MS) <= bench.now_ms:
            fired = bench.apply("fire", command_pb2.Command(fire={"shards": shards, "limit": FIRE_LIMIT}), 0)
            assert isinstance(fired, Fired)
        queues.rotate()
        lease = {"session": opened.session, "queues": queues, "limit": lease_size, "payload_bytes_limit": 1 << 20}
        leased = bench.apply("lease", command_pb2.Command(lease=lease), 0)
        assert isinstance(leased, Leased)
        in_flight.append(leased)
        if len(in_flight) > LEASES_IN_FLIGHT:
            oldest = in_flight.popleft()
            places = range(len(oldest.executions))
            done += report(bench, oldest, places[: len(places) // 2])
            done += report(bench, oldest, places[len(places) // 2 :])
    bench.commit()


def report(bench: Bench, leased: Leased, places: Sequence[int]) -> int:
    """Reports the lease's executions at the indexes `places`, as the handlers would.

    Returns the number of successes.
    """
    completed, failed, now_ms = worker_pb2.Completed(token=leased.token), worker_pb2.Fail(), bench.now_ms
    for at in places:
        execution, payload = leased.executions[at], leased.payloads[at] if leased.payloads else b""
        if b"true" in payload and leased.attempts[at] == 1:
            failure = failed.failures.add(token=leased.token, execution_id=execution, error_class="ConnectionError")
            failure.started_ms, failure.ended_ms, failure.error = now_ms, now_ms, f"no response for {execution}"
            continue
        completed.execution_ids.append(execution)
        completed.started_ms.append(now_ms - at % 3)
        completed.ended_ms.append(now_ms)
        if leased.payloads:
            completed.results.append(payload[:16])
    for command, count in ack_commands(worker_pb2.Ack(leases=[completed])) if completed.execution_ids else ():
        bench.apply("ack", command, count)
    for command, count in fail_commands(failed) if failed.failures else ():
        bench.apply("fail", command, count)
    return len(completed.execution_ids)


def measure(load: Load, arguments: argparse.Namespace, scratch: Path) -> dict[str, Any]:
    store = Path(shutil.copytree(filled_store(load, arguments.registries or scratch), scratch / "draining"))
    flush_and_reload(store / "data.mdb")
    bench = CountingBench(store, arguments.commit_every, counts_pages=arguments.pages)
    before = read_process(os.getpid())
    if arguments.profile:
        with cProfile.Profile() as profile:
            drain(bench, load, arguments.lease_size)
        print_profile(profile)
    else:
        drain(bench, load, arguments.lease_size)
    bench.machine.close()
    spent_us = {stage: bench.cpu_s.get(stage, 0.0) * 1e6 / load.due for stage in STAGES}
    written = dict(bench.pages.written_bytes.most_common()) if bench.pages else {}
    written["total"] = read_process(os.getpid()).written_bytes - before.written_bytes
    return {
        "us": {stage: round(us, 1) for stage, us in (spent_us | {"total": sum(spent_us.values())}).items()},
        "written_bytes": {table: round(size / load.due) for table, size in written.items()},
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_options(parser)
    parser.add_argument(
        "--lease-size", type=int, default=1_000, help="executions per lease, reported in two halves (1,000)"
    )
    parser.add_argument("--registries", type=Path, help="directory that caches the filled stores for later runs")
    parser.add_argument("--profile", action="store_true", help="print a cProfile report")
    parser.add_argument("--pages", action="store_true", help="count the written pages of each table")
    parser.add_argument("--commit-every", type=int, default=16_000, help="executions per store commit (16,000)")
    arguments = parser.parse_args()
    for load in loads_of(arguments):
        with tempfile.TemporaryDirectory(prefix="raftsched-midnight-") as scratch:
            spent = measure(load, arguments, Path(scratch))
        print(json.dumps({"due": load.due, "traits": " ".join(sorted(load.traits)), **spent}), flush=True)


if __name__ == "__main__":
    main()
