"""After a worker has released executions that waited too long, the next leases do not meet the same fate."""

import asyncio
from pathlib import Path

import pytest

from raftsched.client import Context, Worker
from raftsched.client.worker import credit, waits
from tests.unit.client.conftest import WorkerClock
from tests.unit.client.handlers_for_processes import write_pid_and_hang
from tests.unit.client.scripted_cluster import ScriptedCluster, serving

DAY_MS = 86_400_000


@pytest.fixture(autouse=True)
def _check_in_every_iteration(_never_release_waiting_work: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Allows a wait of 0.1 s by the fake clock, and makes the checks independent of real time."""
    monkeypatch.setattr(waits, "_MAX_WAIT_S", 0.1)
    monkeypatch.setattr(waits, "_CHECK_INTERVAL_S", 0.0)


@pytest.mark.parametrize("slice_s", [0.06, 0.15])
async def test_free_slots_fill_beside_a_handler_that_computes_in_slices(clock: WorkerClock, slice_s: float) -> None:
    async with ScriptedCluster(ttl_ms=DAY_MS, heartbeat_ms=DAY_MS // 4) as cluster:
        worker = Worker(cluster.addresses, concurrency=100)

        @worker.handler("compute")
        async def compute(context: Context) -> None:
            while not context.draining:
                if worker.stats.waiting:
                    clock.now_s += slice_s
                await asyncio.sleep(0)

        @worker.handler("wait")
        async def wait(context: Context) -> None:
            await context.draining.await_()

        async with serving(worker):
            cluster.add("compute")
            await cluster.until(lambda: worker.stats.running)
            cluster.add("wait", 60)
            await cluster.until(lambda: worker.stats.running == 61)
            assert len(cluster.released) == len(set(cluster.released))


async def test_handlers_that_block_the_loop_do_not_all_start_at_once_after_a_release(clock: WorkerClock) -> None:
    async with ScriptedCluster(ttl_ms=DAY_MS, heartbeat_ms=DAY_MS // 4) as cluster:
        worker = Worker(cluster.addresses, concurrency=100)

        @worker.handler("block")
        async def block(context: Context) -> None:
            clock.now_s += 0.15
            await context.draining.await_()

        async with serving(worker):
            entries = cluster.add("block", 10)
            await cluster.until(lambda: worker.stats.running == 10)
            assert len({entry.token for entry in entries}) == 10


async def test_a_mixed_worker_does_not_take_back_the_backlog_of_its_processes(
    clock: WorkerClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(credit, "_LOWERED_S", float("inf"))
    async with ScriptedCluster(ttl_ms=DAY_MS, heartbeat_ms=DAY_MS // 4) as cluster:
        worker = Worker(cluster.addresses, concurrency=100, processes=1, grace=0)
        worker.handler("hang", process=True)(write_pid_and_hang)
        worker.handler("quick")(lambda _context: None)
        cluster.add("hang", 100, payload=str(tmp_path).encode())
        (quick,) = cluster.add("quick")
        async with serving(worker):
            await cluster.until(lambda: worker.stats.running)
            clock.now_s += 0.2
            await cluster.until(lambda: quick.state == "SUCCEEDED" and worker.stats.waiting)
            # One for the process, and one that is prefetched because a handler has finished.
            assert worker.stats.waiting <= 2
