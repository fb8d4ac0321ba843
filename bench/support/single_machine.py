"""Applies commands to one state machine, without Raft or gRPC, and records the CPU time of each log entry."""

import struct
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from bench.apply_hot_path import NODE, QUEUE, START_MS, open_machine
from raftsched.dispatch.fire_loop import FIRE_LIMIT
from raftsched.dispatch.leader_duties import TICK_LIMIT
from raftsched.dispatch.stream_groups import LEASE_LIMIT
from raftsched.internal.v1 import command_pb2
from raftsched.raft.config import APPLY_SLICE_MS
from raftsched.state.results import Leased, Rejected, Result
from raftsched.v1 import job_pb2

_SLICE_S = APPLY_SLICE_MS / 1_000
DAY_MS = 24 * 3_600_000


class Bench:
    """A state machine with a manual clock (`now_ms`), and helpers that apply and time common commands."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.machine = open_machine(directory)
        self.now_ms = START_MS
        self._index = self.machine.applied_index
        # The CPU seconds and the number of rows written, for each entry since `start_measuring`.
        self._spent: list[tuple[float, int]] = []
        # The total CPU time of those entries.
        self.total_s = 0.0
        # The CPU time at which the current slice of an entry began, and the longest slice or other step so far.
        self._slice_began_s = self._longest_slice_s = 0.0

    def do(self, operation: Any) -> Result:
        """Applies one operation, such as a `Fire` message, in a separate entry. Asserts that it is not rejected."""
        command = command_pb2.Command(origin=NODE, request=self._index + 1)
        field = next(
            field.name
            for field in command_pb2.Command.DESCRIPTOR.oneofs_by_name["op"].fields
            if field.message_type is operation.DESCRIPTOR
        )
        getattr(command, field).CopyFrom(operation)
        result: Result = self._apply([command.SerializeToString()])[0][1]
        assert not isinstance(result, Rejected), result
        return result

    def apply_empty_entry(self) -> None:
        """Applies an entry without commands, which lets the state machine continue its queued dependency work."""
        self._apply([])

    def finish_dependency_work(self) -> None:
        """Applies empty entries until the dependency work queue is empty."""
        while self.machine.next_deadline_ms() == self.now_ms:
            self.apply_empty_entry()

    def _apply(self, commands: Sequence[bytes]) -> list[tuple[int, Result]]:
        entry = command_pb2.Entry(now_ms=self.now_ms, commands=commands).SerializeToString()
        self._index += 1
        rows = self.machine.dirty_ops
        began = self._slice_began_s = time.process_time()
        self._slice_end_s = time.monotonic() + _SLICE_S
        self.machine.set_preemption(self._preempt_if_due)
        effects = self.machine.apply_entry(self._index, 1, entry)
        self.machine.set_preemption(lambda: None)
        self._end_slice()
        took_s = time.process_time() - began
        self.total_s += took_s
        self._spent.append((took_s, self.machine.dirty_ops - rows))
        return list(effects.results)

    def _preempt_if_due(self) -> None:
        if time.monotonic() >= self._slice_end_s:
            self._end_slice()

    def _end_slice(self) -> None:
        self._longest_slice_s = max(self._longest_slice_s, time.process_time() - self._slice_began_s)
        self._slice_began_s, self._slice_end_s = time.process_time(), time.monotonic() + _SLICE_S

    def measure(self, step: Callable[[], object]) -> None:
        """Times a step that applies no entry, such as a commit."""
        began = self._slice_began_s = time.process_time()
        step()
        self._end_slice()
        self._spent.append((time.process_time() - began, 0))

    def restart(self) -> None:
        self.machine.commit()
        self.machine.close()
        self.machine = open_machine(self._directory)

    def start_measuring(self) -> None:
        """Commits, and discards the timings so far, so that the setup is not measured."""
        self.machine.commit()
        self._spent.clear()
        self.total_s = self._longest_slice_s = 0.0

    def spent(self) -> dict[str, float]:
        """Returns the CPU time and rows of the slowest measured entry, the number of entries, and the longest slice."""
        seconds, rows = max(self._spent)
        return {
            "ms": round(seconds * 1_000, 1),
            "rows": rows,
            "commands": len(self._spent),
            "slice_ms": round(self._longest_slice_s * 1_000, 1),
        }

    # Helpers for common commands.

    def create(
        self, count: int, due_ms: int = START_MS, every_ms: int = 0, payload: bytes = b"", **settings: Any
    ) -> list[int]:
        found: list[int] = []
        for first in range(0, count, 10_000):
            create = command_pb2.CreateJobs(profiles=[profile(**settings)])
            if every_ms:
                create.schedules.add(schedule=command_pb2.Schedule(every_ms=every_ms).SerializeToString())
            for _ in range(min(10_000, count - first)):
                create.jobs.add(due_ms=due_ms, schedule=int(bool(every_ms)), payload=payload)
            found += self.do(create).job_ids  # type: ignore[union-attr]
        return found

    def open_session(self, ttl_ms: int = DAY_MS) -> int:
        opened = self.do(command_pb2.OpenSession(worker="bench", queues=[QUEUE], ttl_ms=ttl_ms))
        return opened.session  # type: ignore[union-attr]

    def fire(self, count: int) -> None:
        for _ in range(0, count, FIRE_LIMIT):
            self.do(command_pb2.Fire(shards=range(32), limit=FIRE_LIMIT))

    def lease(self, session: int, limit: int = LEASE_LIMIT) -> Leased:
        leased = self.do(command_pb2.Lease(session=session, queues=[QUEUE], limit=limit))
        assert isinstance(leased, Leased)
        return leased

    def lease_all(self, session: int, count: int) -> list[Leased]:
        blocks = []
        while count > 0:
            blocks.append(self.lease(session))
            count -= len(blocks[-1].executions)
        return blocks

    def create_and_lease(self, count: int, ttl_ms: int = DAY_MS, **settings: Any) -> tuple[int, list[Leased]]:
        """Creates `count` jobs, and leases them all to a new session. Returns the session and the leases."""
        session = self.open_session(ttl_ms)
        self.create(count, self.now_ms, **settings)
        self.fire(count)
        return session, self.lease_all(session, count)

    def create_dead_letters(self, count: int, **settings: Any) -> list[int]:
        """Creates `count` jobs and fails them permanently. Returns the ids of the dead letters."""
        _, blocks = self.create_and_lease(count, max_attempts=1, **settings)
        for block in blocks:
            self.do(fail(block))
        return [number for block in blocks for number in block.executions]

    def tick_until_idle(self) -> None:
        while True:
            due_ms = self.machine.next_deadline_ms()
            if due_ms is None or due_ms > self.now_ms:
                return
            self.do(command_pb2.Tick(limit=TICK_LIMIT))

    def fire_until_idle(self) -> None:
        while True:
            due_ms = self.machine.next_due_ms(range(32))
            if due_ms is None or due_ms > self.now_ms:
                return
            self.do(command_pb2.Fire(shards=range(32), limit=FIRE_LIMIT))


def profile(**settings: Any) -> bytes:
    """Returns a serialized profile (shared job settings): the benchmark's defaults, overridden by `settings`."""
    values: dict[str, Any] = {
        "namespace": "default",
        "handler": "bench",
        "queue": QUEUE,
        "max_attempts": 3,
        "initial_backoff_ms": 1_000,
        "max_backoff_ms": 60_000,
        "multiplier": 2.0,
        "overlap": job_pb2.OVERLAP_POLICY_SKIP,
        "catch_up": job_pb2.CATCH_UP_POLICY_LATEST,
    }
    return command_pb2.Profile(**{**values, **settings}).SerializeToString(deterministic=True)


def fail(block: Leased) -> command_pb2.Fail:
    command = command_pb2.Fail()
    for execution in block.executions:
        command.failures.add(
            token=block.token, execution=execution, started_ms=5, ended_ms=6, error="an error of some length"
        )
    return command


def ack(blocks: Sequence[Leased]) -> command_pb2.Ack:
    command = command_pb2.Ack()
    for block in blocks:
        times = struct.pack(f">{len(block.executions)}Q", *[START_MS] * len(block.executions))
        executions = struct.pack(f">{len(block.executions)}Q", *block.executions)
        command.blocks.add(token=block.token, executions=executions, started_ms=times, ended_ms=times)
    return command


def calibrate(directory: Path) -> float:
    """Returns the CPU time of a fixed piece of work, which changes only with the speed of a shared machine.

    The work is a few executions on a new store. A small loop would not do: programs that compete for the processor's
    caches slow it down less than they slow a node.
    """
    with tempfile.TemporaryDirectory(dir=directory) as scratch:
        bench = Bench(Path(scratch))
        for _ in range(3):
            bench.do(ack(bench.create_and_lease(20)[1]))
        bench.machine.close()
    return bench.total_s
