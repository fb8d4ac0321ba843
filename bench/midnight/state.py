"""Measures the state machine's CPU time per execution of the mixed workload, without Raft, gRPC or workers.

    python -m bench.midnight.state [--due 100000] [--also keys] [--mixes 20] [--profile]

It prints one JSON object per load. `us` has the microseconds per execution for each command, and for store commits.
"""

import argparse
import json
import shutil
import tempfile
from collections import deque
from collections.abc import Sequence
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path

from bench.apply_hot_path import START_MS, Bench, print_profile, profiler
from bench.midnight.load import QUEUES, TENANT_LIMITS, Load, add_options, loads_of
from raftsched.api.jobs.creation import convert_request
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.api.workflows.convert import create_workflow_command
from raftsched.client.messages.convert import job_message, node_message
from raftsched.dispatch.fire_loop import FIRE_LIMIT
from raftsched.dispatch.worker_messages import ack_commands, fail_commands
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Fired, Leased, Rejected, SessionOpened
from raftsched.store import keys
from raftsched.v1 import job_pb2, limit_pb2, worker_pb2

DUE_MS = START_MS + 60_000
STAGES = ("fire", "lease", "ack", "fail", "commit")
# The simulated clock advances as if this many executions finished per second. At that pace, the store is committed
# every 600 ms.
PACE_PER_S = 20_000
# The number of leases that the simulated workers have in flight.
LEASES_IN_FLIGHT = 6
_CREATED_AT_ONCE = 5_000


def register(bench: Bench, load: Load) -> None:
    due_time, level = datetime.fromtimestamp(DUE_MS / 1_000, UTC), bench.machine.level

    def apply(command: command_pb2.Command) -> None:
        result = bench.apply("create", command, len(command.create_jobs.jobs))
        assert not isinstance(result, Rejected), result

    specs = load.jobs(due_time)
    while jobs := [job_message(spec, "default") for spec in islice(specs, _CREATED_AT_ONCE)]:
        apply(convert_request(job_pb2.BatchCreateJobsRequest(jobs=jobs), START_MS, no_calendar, level=level))
    for number, nodes in enumerate(load.workflows(due_time)):
        apply(create_workflow_command([node_message(node, "default") for node in nodes], f"flow-{number}", START_MS))
    for tenant, (concurrency, weight) in TENANT_LIMITS.items() if "limits" in load.traits else ():
        limit = {"scope": limit_pb2.LIMIT_SCOPE_TENANT, "name": tenant, "concurrency": concurrency, "weight": weight}
        apply(command_pb2.Command(put_limit=limit))
    bench.commit()


def drain(bench: Bench, load: Load, lease_size: int) -> None:
    """Runs all due executions, with the sequence of commands that a node and two busy workers would produce."""
    bench.now_ms = DUE_MS
    opening = command_pb2.Command(open_session={"worker": "bench", "queues": QUEUES, "ttl_ms": 3_600_000})
    opened = bench.apply("other", opening, 0)
    assert isinstance(opened, SessionOpened)
    in_flight: deque[Leased] = deque()
    queues, done, shards = deque(QUEUES), 0, range(keys.SHARDS)
    while done < load.due:
        bench.now_ms += max(1, 1_000 * lease_size // PACE_PER_S)
        assert bench.now_ms < DUE_MS + 1_200_000, f"only {done} of {load.due} executions ran"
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
            done += _report(bench, oldest, places[: len(places) // 2])
            done += _report(bench, oldest, places[len(places) // 2 :])
    bench.commit()


def _report(bench: Bench, leased: Leased, places: Sequence[int]) -> int:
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
    for command, count in fail_commands(failed, bench.machine.level) if failed.failures else ():
        bench.apply("fail", command, count)
    return len(completed.execution_ids)


def measure(load: Load, arguments: argparse.Namespace, scratch: Path) -> dict[str, float]:
    name = "_".join(map(str, (load.due, load.registered, load.spread_s, load.seed, *sorted(load.traits))))
    registry = (arguments.registries or scratch) / name
    if not registry.exists():
        filling = Bench(scratch / "filling", 100_000)
        register(filling, load)
        filling.machine.close()
        shutil.move(scratch / "filling", registry)
    bench = Bench(Path(shutil.copytree(registry, scratch / "draining")), PACE_PER_S * 3 // 5)
    if arguments.profile:
        with profiler() as profile:
            drain(bench, load, arguments.lease_size)
        print_profile(profile)
    else:
        drain(bench, load, arguments.lease_size)
    bench.machine.close()
    spent_us = {stage: bench.cpu_s.get(stage, 0.0) * 1e6 / load.due for stage in STAGES}
    return {stage: round(us, 1) for stage, us in (spent_us | {"total": sum(spent_us.values())}).items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_options(parser)
    parser.add_argument(
        "--lease-size", type=int, default=1_000, help="executions per lease, reported in two halves (1,000)"
    )
    parser.add_argument("--registries", type=Path, help="directory that caches the filled stores for later runs")
    parser.add_argument("--profile", action="store_true", help="print a cProfile report")
    arguments = parser.parse_args()
    for load in loads_of(arguments):
        with tempfile.TemporaryDirectory(prefix="raftsched-midnight-") as scratch:
            spent_us = measure(load, arguments, Path(scratch))
        print(json.dumps({"due": load.due, "traits": " ".join(sorted(load.traits)), "us": spent_us}), flush=True)


if __name__ == "__main__":
    main()
