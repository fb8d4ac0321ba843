"""Concurrent reads share a read barrier, but never a barrier that started before they arrived."""

import asyncio
import gc

import pytest

from raftsched.api.calls.shared_barrier import SharedBarrier
from raftsched.model.errors import NoQuorum


class Quorum:
    """A fake read barrier that completes when the test says so, and returns the number of barriers started by then."""

    def __init__(self) -> None:
        self.questions: list[asyncio.Future[int]] = []
        self.barrier = SharedBarrier(self.ask)

    async def ask(self) -> int:
        question: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.questions.append(question)
        return await question

    async def asked(self, count: int) -> None:
        """Lets every task run until it blocks, and then asserts the total number of barriers started."""
        for _ in range(10):
            await asyncio.sleep(0)
        assert len(self.questions) == count

    def read(self) -> asyncio.Task[int]:
        return asyncio.create_task(self.barrier.index())


@pytest.fixture
def quorum() -> Quorum:
    return Quorum()


async def test_concurrent_reads_share_one_barrier(quorum: Quorum) -> None:
    reads = [quorum.read() for _ in range(100)]
    await quorum.asked(1)
    quorum.questions[0].set_result(7)
    assert [await read for read in reads] == [7] * 100


async def test_a_later_read_does_not_use_an_earlier_barrier(quorum: Quorum) -> None:
    early = quorum.read()
    await quorum.asked(1)
    late = [quorum.read() for _ in range(10)]
    await quorum.asked(1)
    quorum.questions[0].set_result(7)
    assert await early == 7
    await quorum.asked(2)
    assert not any(read.done() for read in late)
    quorum.questions[1].set_result(8)
    assert [await read for read in late] == [8] * 10


async def test_a_cancelled_read_does_not_cancel_the_barrier_for_others(quorum: Quorum) -> None:
    gone, patient = quorum.read(), quorum.read()
    await quorum.asked(1)
    gone.cancel()
    await quorum.asked(1)
    quorum.questions[0].set_result(7)
    assert await patient == 7
    assert gone.cancelled()


async def test_a_failure_reaches_all_readers_and_the_next_read_starts_a_new_barrier(quorum: Quorum) -> None:
    reads = [quorum.read() for _ in range(3)]
    await quorum.asked(1)
    quorum.questions[0].set_exception(NoQuorum())
    results = await asyncio.gather(*reads, return_exceptions=True)
    assert all(isinstance(result, NoQuorum) for result in results)
    later = quorum.read()
    await quorum.asked(2)
    quorum.questions[1].set_result(9)
    assert await later == 9


async def test_a_failure_without_waiting_readers_is_not_logged(
    quorum: Quorum, caplog: pytest.LogCaptureFixture
) -> None:
    read = quorum.read()
    await quorum.asked(1)
    read.cancel()
    await quorum.asked(1)
    quorum.questions[0].set_exception(NoQuorum())
    # asyncio logs an unretrieved exception when its task is freed. SharedBarrier keeps the task until the next barrier
    # starts.
    later = quorum.read()
    await quorum.asked(2)
    quorum.questions[1].set_result(9)
    assert await later == 9
    del read
    quorum.questions.clear()
    gc.collect()
    assert "NoQuorum" not in caplog.text
