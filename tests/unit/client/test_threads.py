import asyncio
import threading

import pytest

from raftsched.client.worker.threads import DaemonThreads, ThreadsLeftBehind


async def test_a_thread_that_could_not_be_started_is_started_by_a_later_call(monkeypatch: pytest.MonkeyPatch) -> None:
    threads = DaemonThreads(1, "test")

    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", refuse)
        with pytest.raises(RuntimeError, match="new thread"):
            await threads.run(int)
    assert await asyncio.wait_for(threads.run(int), 30) == 0
    threads.close()


async def test_what_a_coroutine_gives_to_a_thread_is_done_raised_and_given_up() -> None:
    executor = ThreadsLeftBehind(0.1)
    asyncio.get_running_loop().set_default_executor(executor)
    assert await asyncio.gather(*(asyncio.to_thread(abs, -number) for number in range(100))) == list(range(100))
    with pytest.raises(ValueError, match="invalid literal"):
        await asyncio.to_thread(int, "x")
    stuck = executor.submit(threading.Event().wait)
    await asyncio.wait_for(asyncio.get_running_loop().shutdown_default_executor(), 30)
    assert not stuck.done()
