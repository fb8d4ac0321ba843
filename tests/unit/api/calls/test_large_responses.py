"""The responses to reads share a budget of memory, which no client can use up."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack
from typing import Any

import pytest

from raftsched.api.calls import large_responses
from raftsched.api.calls.large_responses import BUDGET_BYTES, DIVISOR, SMALL_BYTES, LargeResponses
from raftsched.api.http.calls import CallContext
from raftsched.client import Client, JobSpec
from raftsched.v1.execution_pb2 import GetResultResponse
from raftsched.v1.job_pb2 import ListJobsRequest
from tests.unit.api.http.support import serving_http
from tests.unit.api.support import Api
from tests.waiting import eventually

MIB = 1 << 20


class Calls:
    """Calls whose responses stay unsent until the test ends them."""

    def __init__(self) -> None:
        self.responses = LargeResponses()
        self.tasks: list[asyncio.Task[None]] = []
        # The size of each response that is being sent, by its call.
        self.unsent: dict[asyncio.Task[Any], int] = {}

    async def start(self, client: str, sizes: Iterable[int]) -> list[asyncio.Task[None]]:
        """Returns the calls once each has either its response or a place in the queue."""
        tasks = [asyncio.create_task(self._call(client, size_bytes)) for size_bytes in sizes]
        self.tasks += tasks
        await asyncio.sleep(0)
        return tasks

    async def read(self, client: str, size_bytes: int) -> GetResultResponse:
        async def behaviour(_request: None, _context: object) -> GetResultResponse:
            return GetResultResponse(result=bytes(size_bytes))

        context: Any = CallContext(client, ())
        return await self.responses.read(behaviour, None, context)

    async def _call(self, client: str, size_bytes: int) -> None:
        task = asyncio.current_task()
        self.unsent[task] = len((await self.read(client, size_bytes)).result)
        try:
            await asyncio.Event().wait()
        finally:
            del self.unsent[task]


@pytest.fixture
async def calls() -> AsyncIterator[Calls]:
    yield (made := Calls())
    for task in made.tasks:
        task.cancel()
    await asyncio.gather(*made.tasks, return_exceptions=True)


@pytest.mark.parametrize("size_bytes", [SMALL_BYTES + 1, 400_000, 4 * MIB])
@pytest.mark.parametrize("clients", [1, 7, 60])
async def test_unsent_responses_stay_within_the_budget_and_all_get_their_turn(
    calls: Calls, size_bytes: int, clients: int
) -> None:
    for number in range(clients):
        await calls.start(str(number), [size_bytes] * (2 * BUDGET_BYTES // size_bytes // clients + 1))
    while left := [task for task in calls.tasks if not task.done()]:
        await eventually(lambda: calls.unsent, f"one of {len(left)} calls has its turn", every_s=0)
        assert sum(calls.unsent.values()) <= BUDGET_BYTES / (DIVISOR if clients == 1 else 1)
        sent = list(calls.unsent)
        for task in sent:
            task.cancel()
        await asyncio.wait(sent)
    assert not any((calls.responses._held_bytes, calls.responses._held_by, calls.responses._waiting))


async def test_a_client_that_reads_nothing_delays_only_its_own_large_responses(calls: Calls) -> None:
    *_, last, small = await calls.start("frozen", [4 * MIB] * 50 + [SMALL_BYTES // 2])
    (other,) = await calls.start("other", [4 * MIB])
    assert [task in calls.unsent for task in (last, small, other)] == [False, True, True]


async def test_the_largest_responses_leave_room_for_pages(calls: Calls) -> None:
    for number in range(100):
        await calls.start(str(number), [4 * MIB])
    (page,) = await calls.start("dashboard", [2 * MIB])
    assert page in calls.unsent


async def test_a_call_that_gives_up_waiting_leaves_its_turn_to_the_next(calls: Calls) -> None:
    first, impatient, last = await calls.start("worker", [BUDGET_BYTES] * 3)
    assert list(calls.unsent) == [first]
    for task in (impatient, first):
        task.cancel()
    await eventually(lambda: list(calls.unsent) == [last], "the last call has its turn")


async def test_calls_that_read_twice_do_not_wait_for_each_other(calls: Calls) -> None:
    """Over HTTP, a call with a job's name and If-Match gets the job once for its id, and once for its etag."""

    async def call() -> None:
        for _ in range(2):
            await calls.read("proxy", 4 * MIB)
            await asyncio.sleep(0)

    both = asyncio.gather(*(call() for _ in range(20)))
    await eventually(both.done, "all calls have ended")
    await both


async def test_any_read_of_a_node_waits_for_its_turn(api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(large_responses, "BUDGET_BYTES", MIB)
    await sdk.create_many([JobSpec("h", payload=bytes(100_000), delay=60)] * 5)
    responses, stalled = api.server.interceptor._large_responses, Calls()
    stalled.responses = responses
    for number in range(10):
        await stalled.start(str(number), [MIB])
    page = asyncio.ensure_future(api.jobs.ListJobs(ListJobsRequest()))
    await eventually(lambda: any(client.startswith("ipv4:") for client in responses._waiting), "the list waits")
    assert (await sdk.status()).jobs == 5
    assert not page.done()
    for task in stalled.tasks:
        task.cancel()
    assert [len(job.payload) for job in (await page).jobs] == [100_000] * 5


async def test_stalled_downloads_do_not_delay_the_other_users_of_their_proxy(api: Api, sdk: Client) -> None:
    job = await sdk.create("h", payload=bytes(4 * MIB), delay=60)
    request = f"GET /api/jobs/{job.id} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()
    responses = api.server.interceptor._large_responses
    async with serving_http(api) as http, AsyncExitStack() as stalled:
        for _ in range(5):
            await stalled.enter_async_context(http.raw(request))
        await eventually(lambda: len(responses._held_by) == 5, "each download has its turn")
        assert (await http.ok(f"GET /api/jobs/{job.id}"))["handler"] == "h"
