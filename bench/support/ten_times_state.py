"""The cases of bench.ten_times that need only a state machine. Each yields the name of a stage when that stage ends."""

import os
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from bench.apply_hot_path import QUEUE
from bench.support.single_machine import DAY_MS, Bench, ack, profile
from raftsched.dispatch.fire_loop import FIRE_LIMIT, READY_ENOUGH
from raftsched.dispatch.stream_groups import LEASE_LIMIT, PAYLOAD_BYTES_LIMIT
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.state.results import Leased
from raftsched.v1 import job_pb2

COMMIT_EVERY_ROWS = 100_000
PAYLOADS_PER_BATCH = 15
TRIGGERS_PER_ENTRY = 100


def due_jobs(directory: Path, size: int) -> Iterator[str]:
    """Creates and runs `size` one-off jobs that are due in the same millisecond."""
    with _opened(directory) as bench:
        yield from _create_and_drain(bench, size, limits.BATCH_MAX_JOBS, b"")


def payloads(directory: Path, size: int) -> Iterator[str]:
    """Creates and runs `size` one-off jobs with payloads of the maximum size."""
    needed_bytes = 1.25 * size * limits.SMALL_PAYLOAD_MAX_BYTES
    if shutil.disk_usage(directory).free < needed_bytes:
        raise SystemExit(
            f"the payloads need {needed_bytes / 1e9:.0f} GB in {directory}; choose another disk with --data"
        )
    with _opened(directory) as bench:
        yield from _create_and_drain(bench, size, PAYLOADS_PER_BATCH, os.urandom(limits.SMALL_PAYLOAD_MAX_BYTES))


def history(directory: Path, size: int) -> Iterator[str]:
    """Triggers and runs one job `size` times, and then deletes it with all its executions."""
    with _opened(directory) as bench:
        (job,) = bench.create(1, bench.now_ms + DAY_MS, every_ms=DAY_MS, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
        for done in range(0, size, TRIGGERS_PER_ENTRY):
            count = min(TRIGGERS_PER_ENTRY, size - done)
            bench.now_ms += 1_000
            bench.repeat(command_pb2.Command(trigger_job={"job": job}), count)
            _drain(bench, count)
        bench.machine.commit()
        yield "run"
        bench.do(command_pb2.DeleteJob(job=job))
        while (deadline_ms := bench.machine.next_deadline_ms()) is not None:
            bench.now_ms = max(bench.now_ms, deadline_ms)
            bench.tick_until_idle()
        bench.machine.commit()
        yield "delete"


@contextmanager
def _opened(directory: Path) -> Iterator[Bench]:
    bench = Bench(directory)
    with closing(bench.machine):
        yield bench


def _create_and_drain(bench: Bench, size: int, batch: int, payload: bytes) -> Iterator[str]:
    create = command_pb2.CreateJobs(profiles=[profile()], jobs=[{"due_ms": bench.now_ms, "payload": payload}] * batch)
    for done in range(0, size, batch):
        del create.jobs[size - done :]
        bench.do(create)
        bench.machine.commit()
    yield "create"
    _drain(bench, size)
    bench.machine.commit()
    yield "run"


def _drain(bench: Bench, count: int) -> None:
    """Fires, leases and acknowledges `count` executions, in the pattern of a node's background loops."""
    session = bench.open_session()
    lease = command_pb2.Lease(
        session=session, queues=[QUEUE], limit=LEASE_LIMIT, payload_bytes_limit=PAYLOAD_BYTES_LIMIT
    )
    while count:
        if bench.machine.leasable(QUEUE) < min(count, READY_ENOUGH):
            bench.fire(FIRE_LIMIT)
        leased = bench.do(lease)
        assert isinstance(leased, Leased)
        assert leased.executions, f"{count} executions are missing"
        bench.do(ack([leased]))
        count -= len(leased.executions)
        if bench.machine.dirty_ops >= COMMIT_EVERY_ROWS:
            bench.machine.commit()
    bench.do(command_pb2.CloseSession(session=session))
