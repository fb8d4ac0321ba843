"""The responses to reads share a budget of memory, which no client can use up."""

import asyncio
import socket
import ssl
import sys
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
from yarl import URL

from raftsched.api.calls import large_responses
from raftsched.api.calls.large_responses import (
    BUDGET_BYTES,
    DIVISOR,
    SMALL_BYTES,
    STALLED_CHECKS,
    Download,
    LargeResponses,
)
from raftsched.api.http.calls import CallContext
from raftsched.client import Client, JobSpec
from raftsched.v1.execution_pb2 import GetResultResponse
from raftsched.v1.job_pb2 import ListJobsRequest
from tests.unit.api.http.support import serving_http
from tests.unit.api.support import Api
from tests.unit.raft.callers import make_certificate
from tests.waiting import DEADLINE_S, eventually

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

    async def read(self, client: str, size_bytes: int, connection: Download | None = None) -> GetResultResponse:
        async def behaviour(_request: None, _context: object) -> GetResultResponse:
            return GetResultResponse(result=bytes(size_bytes))

        context: Any = CallContext(client, (), connection)
        return await self.responses.read(behaviour, None, context)

    async def _call(self, client: str, size_bytes: int, connection: Download | None = None) -> None:
        task = asyncio.current_task()
        self.unsent[task] = len((await self.read(client, size_bytes, connection)).result)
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


def download(port: int, request: bytes, trust: ssl.SSLContext | None) -> socket.socket:
    """Sends the request on a connection that receives little more than the test reads."""
    reader = socket.socket()
    reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    reader.settimeout(DEADLINE_S)
    reader.connect(("127.0.0.1", port))
    reader = trust.wrap_socket(reader, server_hostname="127.0.0.1") if trust else reader
    reader.sendall(request)
    return reader


def receive(reader: socket.socket, size_bytes: int) -> None:
    while size_bytes:
        data = reader.recv(size_bytes)
        assert data, "the node has closed the connection"
        size_bytes -= len(data)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells a socket's progress")
@pytest.mark.parametrize("protocol", ["http", pytest.param("https", marks=pytest.mark.suite("long"))])
async def test_a_stalled_reader_loses_its_turn_to_a_waiting_one_and_a_slow_reader_does_not(
    api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, protocol: str
) -> None:
    # There is room for two turns, and the test makes the checks.
    monkeypatch.setattr(large_responses, "BUDGET_BYTES", 8 * MIB)
    monkeypatch.setattr(large_responses, "CHECK_EVERY_S", 3600)
    responses = api.server.interceptor._large_responses
    responses._held_bytes = 3 * MIB
    job = await sdk.create("h", payload=bytes(4 * MIB), delay=60)
    settings: dict[str, Any] = {}
    if protocol == "https":
        directory = make_certificate(tmp_path / "node", "IP:127.0.0.1")
        settings = {"certificate": directory / "certificate.pem", "key": directory / "key.pem"}
    trust = ssl.create_default_context(cafile=settings["certificate"]) if settings else None
    async with serving_http(api, **settings) as http, AsyncExitStack() as readers:
        port = URL(http.url).port or 0
        request = f"GET /api/jobs/{job.id} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()
        for _ in range(2):
            slow = readers.enter_context(await asyncio.to_thread(download, port, request, trust))
            await asyncio.to_thread(receive, slow, 16 << 10)
        stalled_call, slow_call = responses._turns

        async def check() -> None:
            await asyncio.to_thread(receive, slow, 16 << 10)
            responses.check()

        while responses._turns[stalled_call].idle_checks < 2 * STALLED_CHECKS:
            await check()
        assert not stalled_call.done(), "it harms nobody yet"
        waiting = asyncio.ensure_future(sdk.get(job.id))
        await eventually(lambda: responses._waiting, "a read waits")
        await check()
        await eventually(waiting.done, "the read has its turn")
        assert (stalled_call.done(), slow_call.done(), waiting.result().id) == (True, False, job.id)
        await asyncio.to_thread(receive, slow, 3 * MIB)


class Stalled:
    """A download that never progresses."""

    def __init__(self, calls: Calls) -> None:
        self.call = asyncio.create_task(calls._call("proxy", 4 * MIB, self))
        calls.tasks.append(self.call)

    def has_progressed(self) -> bool:
        return False

    def abort(self) -> None:
        self.call.cancel()


async def test_a_new_client_does_not_wait_until_each_earlier_one_has_stalled(
    calls: Calls, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(large_responses, "CHECK_EVERY_S", 0)
    stalled = [Stalled(calls) for _ in range(100)]
    (new,) = await calls.start("new", [4 * MIB])
    first = [*calls.unsent]
    await eventually(lambda: new in calls.unsent, "the new client has its turn", every_s=0)
    assert [one.call for one in stalled if one.call.done()] == first
