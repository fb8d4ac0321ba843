"""How a worker protects other handlers from, and reports, a handler that blocks the event loop or never ends."""

import asyncio
import logging
import threading

import pytest

from raftsched.client import Context, HandlersStuck, StopReason, Worker
from tests.unit.client.conftest import WorkerClock
from tests.unit.client.scripted_cluster import ScriptedCluster, serving
from tests.waiting import DEADLINE_S, EXPIRING_MS, EXPIRING_S


@pytest.mark.parametrize("survives", [False, True])
async def test_a_blocked_event_loop_stops_thread_handlers_in_time_and_fails_the_blocking_attempt(
    survives: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async with ScriptedCluster(ttl_ms=4_000) as cluster:
        worker = Worker(cluster.addresses)
        threads: list[Context] = []
        was_stopped: list[bool] = []

        @worker.handler("in-thread")
        def in_thread(context: Context, _payload: bytes) -> None:
            threads.append(context)
            context.cancelled.wait(DEADLINE_S)

        @worker.handler("blocks")
        async def blocks(_context: Context, _payload: bytes) -> None:
            was_stopped.append(threads[0].cancelled.wait(DEADLINE_S))
            if not survives:
                cluster.expire()

        async with serving(worker):
            (other,) = cluster.add("in-thread")
            await cluster.until(lambda: threads)
            (blocker,) = cluster.add("blocks")
            await cluster.until(lambda: blocker.state in ("SUCCEEDED", "FAILED"))
            assert was_stopped == [True]
            assert threads[0].stop_reason is StopReason.LEASE_LOST
            # The stopped execution is leased again, whether or not the session has survived.
            await cluster.until(lambda: len(threads) == 2)
            assert threads[1].execution_id == other.id
            worker.stop()
            worker.stop()
        if survives:
            assert blocker.state == "SUCCEEDED"
        else:
            (error,) = blocker.errors
            assert "blocked its worker's event loop" in error
            assert "was_stopped.append(threads[0].cancelled.wait(DEADLINE_S))" in error
        (line,) = (
            record.getMessage()
            for record in caplog.records
            if record.levelno == logging.ERROR and "blocked" in record.msg
        )
        assert "in blocks" in line


async def test_a_worker_whose_slots_all_hold_stuck_handlers_logs_that_and_exits(
    caplog: pytest.LogCaptureFixture, clock: WorkerClock
) -> None:
    may_end = threading.Event()
    begun: list[Context] = []
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=2, stuck_after=EXPIRING_S)

        @worker.handler("no-timeout")
        def no_timeout(context: Context, _payload: bytes) -> None:
            begun.append(context)
            may_end.wait(2 * DEADLINE_S)

        task = asyncio.create_task(worker.serve())
        try:
            cluster.add("no-timeout", run_timeout_ms=EXPIRING_MS)
            await cluster.until(lambda: begun)
            await cluster.until(lambda: clock.advance() and "1 of 2 handler slots are held" in caplog.text)
            assert not task.done()
            cluster.add("no-timeout", run_timeout_ms=EXPIRING_MS)
            await cluster.until(lambda: len(begun) == 2)
            await cluster.until(lambda: clock.advance() and task.done())
            with pytest.raises(HandlersStuck, match="no-timeout"):
                await task
        finally:
            may_end.set()
            task.cancel()
