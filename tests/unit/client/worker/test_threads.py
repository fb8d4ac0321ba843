import asyncio
import threading
from unittest import mock

import pytest

from raftsched.client.worker.threads import DaemonExecutor, DaemonThreads
from tests.waiting import DEADLINE_S, EXPIRING_S


async def test_a_thread_that_could_not_be_started_is_started_by_a_later_call(monkeypatch: pytest.MonkeyPatch) -> None:
    threads = DaemonThreads(1, "test")

    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", refuse)
        with pytest.raises(RuntimeError, match="new thread"):
            await threads.run(int)
    assert await asyncio.wait_for(threads.run(int), DEADLINE_S) == 0
    threads.close()


async def test_the_executor_returns_results_raises_errors_and_abandons_stuck_calls() -> None:
    executor = DaemonExecutor(EXPIRING_S)
    asyncio.get_running_loop().set_default_executor(executor)
    assert await asyncio.gather(*(asyncio.to_thread(abs, -number) for number in range(100))) == list(range(100))
    with pytest.raises(ValueError, match="invalid literal"):
        await asyncio.to_thread(int, "x")
    stuck = executor.submit(threading.Event().wait)
    await asyncio.wait_for(asyncio.get_running_loop().shutdown_default_executor(), DEADLINE_S)
    assert not stuck.done()


async def test_no_call_waits_for_blocked_calls_even_while_the_loop_is_busy() -> None:
    threads = DaemonThreads(20, "test")
    barrier = threading.Barrier(11, timeout=DEADLINE_S)
    for _ in range(20):
        calls = [asyncio.create_task(threads.run(call)) for _ in range(10) for call in (int, barrier.wait)]
        await asyncio.sleep(0)
        assert sum([barrier.wait(), *await asyncio.gather(*calls)]) == sum(range(11))
    threads.close()


async def test_results_do_not_wait_for_a_blocked_call() -> None:
    threads = DaemonThreads(3, "test")
    free = threading.Event()
    first, blocked, last = [asyncio.create_task(threads.run(call)) for call in (bool, free.wait, bool)]
    await asyncio.wait_for(asyncio.gather(first, last), DEADLINE_S)
    free.set()
    assert await blocked
    threads.close()


async def test_calls_that_end_together_share_a_wake_up_of_the_loop() -> None:
    threads = DaemonThreads(50, "test")
    loop = asyncio.get_running_loop()
    ran = threading.Semaphore(0)
    with mock.patch.object(loop, "call_soon_threadsafe", wraps=loop.call_soon_threadsafe) as wake:
        calls = asyncio.gather(*(threads.run(ran.release) for _ in range(50)))
        await asyncio.sleep(0)
        assert all(ran.acquire(timeout=DEADLINE_S) for _ in range(50))
        assert wake.call_count <= 1
        await asyncio.wait_for(calls, DEADLINE_S)
    threads.close()
