"""How late one tenant's jobs start while another has a million due, by the CPU time of the state machine.

One machine, driven by the node's own pumps; its clock goes on by the CPU that these take, and skips to whatever comes
next when there is nothing to do. As with three nodes on two cores, where each node applies every command and looks at a
third of what is due, commands count one and a half times and pumps half. What Raft, gRPC and workers cost is left out.
Tenant A has `--jobs` one-offs at T, and a concurrency limit of 1 (`--limit`; 0: none); tenant B has 100 a second from
T on, for a minute. Run `python -m bench.noisy_tenant`; prints one JSON object, and exits with 1 when B's p99 is later
than a second.
"""

import argparse
import json
import sys
import tempfile
import time
from collections import deque
from pathlib import Path
from typing import Any

from bench.apply_hot_path import NODE, QUEUE, START_MS
from bench.support.measure import percentiles_ms
from bench.support.single_machine import Bench, ack, profile
from raftsched.dispatch.fire_loop import FireLoop
from raftsched.dispatch.lease_loop import LeaseLoop
from raftsched.dispatch.ports import OnResult
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.v1 import limit_pb2

T_MS = START_MS + 60_000
PER_S = 100
SECONDS = 60
AIM_MS = 1_000
# How long a handler of tenant A runs.
HANDLER_MS = 100
CREDIT = 4_000
COMMIT_EVERY = 200_000
# With three nodes on two cores.
COMMANDS_FACTOR = 1.5
LOOPS_FACTOR = 0.5


class Clock:
    """Virtual: CPU time times factors, and what was skipped."""

    def __init__(self, bench: Bench) -> None:
        self._bench = bench
        self._began_s = time.process_time()
        self._skipped_s = 0.0
        bench.measure()

    def monotonic(self) -> float:
        cpu_s, commands_s = time.process_time() - self._began_s, self._bench.total_s
        return COMMANDS_FACTOR * commands_s + LOOPS_FACTOR * (cpu_s - commands_s) + self._skipped_s

    def wall_ms(self) -> int:
        return T_MS - 1_000 + int(self.monotonic() * 1_000)

    def skip(self, seconds: float) -> None:
        self._skipped_s += seconds


class Run:
    """The pumps of one node around the machine, and a worker whose handlers take no CPU."""

    def __init__(self, bench: Bench, clock: Clock) -> None:
        self._bench = bench
        self._clock = clock
        bench.do(command_pb2.AssignShards(owners=[NODE] * 32))
        session = bench.open_session()
        self._fire = FireLoop(
            node_id=NODE,
            machine=bench.machine,
            submit=self._submit,
            clock=clock,
            served_queues=lambda: (QUEUE,),
        )
        self._lease = LeaseLoop(machine=bench.machine, submit=self._submit, clock=clock)
        self._lease.open(1, session, [QUEUE], self._on_leased)
        self._credit = CREDIT
        # (when the handler ends, what it holds)
        self._running: deque[tuple[int, Leased]] = deque()
        self._since_commit = 0
        self.late_ms: list[int] = []
        self.fires = 0
        self._profiles: dict[int, bool] = {}

    def _submit(self, command: command_pb2.Command, ops: int, on_result: OnResult, *, timeout_s: float = 5.0) -> None:
        assert timeout_s > 0
        self._bench.now_ms = max(self._bench.now_ms, self._clock.wall_ms())
        self.fires += command.HasField("fire")
        on_result(self._bench.do(getattr(command, command.WhichOneof("op") or "")))
        self._since_commit += ops
        if self._since_commit >= COMMIT_EVERY:
            self._since_commit = 0
            self._bench.machine.commit()

    def _on_leased(self, leased: Leased) -> None:
        now_ms = self._clock.wall_ms()
        is_b = [self._is_b(number) for number in leased.profiles]
        self.late_ms += [now_ms - due_ms for due_ms, mine in zip(leased.scheduled_for_ms, is_b, strict=True) if mine]
        self._running.append((now_ms if all(is_b) else now_ms + HANDLER_MS, leased))

    def _is_b(self, number: int) -> bool:
        if number not in self._profiles:
            self._profiles[number] = self._bench.machine.profile(number).tenant == "b"
        return self._profiles[number]

    def step(self) -> None:
        applied_before = self._bench.machine.applied_index
        waits = [self._fire.step(), self._lease.step()]
        done = [block for end_ms, block in self._running if end_ms <= self._clock.wall_ms()]
        if done:
            self._running = deque(item for item in self._running if item[1] not in done)
            self._bench.now_ms = max(self._bench.now_ms, self._clock.wall_ms())
            self._bench.do(ack(done))
            self._credit += sum(len(block.executions) for block in done)
        self._lease.credit(1, self._credit)
        if self._bench.machine.applied_index != applied_before:
            return
        ends = [(end_ms - self._clock.wall_ms()) / 1_000 for end_ms, _ in self._running]
        wait_s = min([wait for wait in (*waits, *ends) if wait is not None], default=0.0)
        self._clock.skip(max(0.0, min(wait_s, 1.0)))


def prepare(bench: Bench, jobs: int, limit: int) -> None:
    if limit:
        bench.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="a", concurrency=limit, weight=1))
    done = 0
    while done < jobs:
        done += len(bench.create(min(10_000, jobs - done), T_MS, tenant="a"))
        bench.machine.commit()
    create = command_pb2.CreateJobs(profiles=[profile(tenant="b")])
    for number in range(PER_S * SECONDS):
        create.jobs.add(due_ms=T_MS + number * 1_000 // PER_S)
    bench.do(create)
    bench.machine.commit()


def run(jobs: int, limit: int) -> dict[str, Any]:
    with tempfile.TemporaryDirectory() as directory:
        bench = Bench(Path(directory))
        prepare(bench, jobs, limit)
        clock = Clock(bench)
        running = Run(bench, clock)
        while len(running.late_ms) < PER_S * SECONDS:
            running.step()
        bench.machine.close()
        return {
            "jobs_of_a": jobs,
            "limit_of_a": limit,
            "late_ms_of_b": percentiles_ms(running.late_ms),
            "fires": running.fires,
            "cpu_s_of_commands": round(bench.total_s, 1),
        }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=1_000_000, help="of tenant A, all due at the same time")
    parser.add_argument("--limit", type=int, default=1, help="executions of tenant A at once; 0: any number")
    arguments = parser.parse_args()
    result = run(arguments.jobs, arguments.limit)
    print(json.dumps(result))
    return 1 if result["late_ms_of_b"]["p99"] > AIM_MS else 0


if __name__ == "__main__":
    sys.exit(main())
