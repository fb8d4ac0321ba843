"""Measures how much a backlog of one tenant delays the jobs of another tenant.

    python -m bench.noisy_tenant [--jobs 1000000] [--limit 1]

Tenant A has `--jobs` one-off jobs that are due at the same time, and a concurrency limit of `--limit`. From that time
on, tenant B has 100 jobs due per second, for one minute. The program prints one JSON object, and exits with 1 if the
p99 of B's start delay exceeds one second.

The real fire loop and lease planner drive one state machine, without Raft, gRPC or workers. A virtual clock advances by
the CPU time used, and skips idle periods. To model three nodes on two cores, the time of commands is multiplied by 1.5,
since every node applies every command. The time of the loops is multiplied by 0.5, since each node scans a third of the
due jobs.
"""

import argparse
import json
import math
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
from raftsched.dispatch.lease_planner import LeasePlanner
from raftsched.dispatch.ports import OnResult
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.v1 import limit_pb2

T_MS = START_MS + 60_000
PER_S = 100
SECONDS = 60
AIM_MS = 1_000
# The duration of each of tenant A's handlers.
HANDLER_MS = 100
CREDIT = 4_000
COMMIT_EVERY = 200_000
# These factors scale CPU time to model three nodes on two cores; see the module docstring.
COMMANDS_FACTOR = 1.5
LOOPS_FACTOR = 0.5


class Clock:
    """A virtual clock. Its time is the scaled CPU time of this process, plus the idle time that was skipped."""

    def __init__(self, bench: Bench) -> None:
        self._bench = bench
        self._began_s = time.process_time()
        self._skipped_s = 0.0
        bench.start_measuring()

    def monotonic(self) -> float:
        cpu_s, commands_s = time.process_time() - self._began_s, self._bench.total_s
        return COMMANDS_FACTOR * commands_s + LOOPS_FACTOR * (cpu_s - commands_s) + self._skipped_s

    def wall_ms(self) -> int:
        return T_MS - 1_000 + int(self.monotonic() * 1_000)

    def skip(self, seconds: float) -> None:
        self._skipped_s += seconds


class Run:
    """Drives the state machine with one node's fire loop and lease planner, and simulates a worker that uses no CPU."""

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
        self._lease = LeasePlanner(machine=bench.machine, submit=self._submit, clock=clock)
        self._lease.open(1, session, [QUEUE], self._on_leased)
        self._credit = CREDIT
        # The leases that the worker is running, each with the time in ms at which its handlers finish.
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
        waits = [self._fire.step()]
        for proposal in self._lease.plan():
            self._submit(*proposal)
        if self._lease.due_s < math.inf:
            waits.append(self._lease.due_s - self._clock.monotonic())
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
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=1_000_000, help="jobs of tenant A, all due at the same time")
    parser.add_argument("--limit", type=int, default=1, help="concurrency limit of tenant A; 0 means no limit")
    arguments = parser.parse_args()
    result = run(arguments.jobs, arguments.limit)
    print(json.dumps(result))
    return 1 if result["late_ms_of_b"]["p99"] > AIM_MS else 0


if __name__ == "__main__":
    sys.exit(main())
