"""Requests that are still arriving take turns, and are refused if they hold up others or the heap grows."""

import asyncio
import itertools

import grpc
import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest
from grpc_health.v1.health_pb2_grpc import HealthStub

from raftsched.api.calls import arrivals
from raftsched.api.calls.arrivals import ALLOWANCE_BYTES, FEWEST_TURNS, SPARED_TURNS
from raftsched.common import system
from raftsched.v1 import job_pb2
from tests.cluster.api import error_of
from tests.unit.api.support import Api
from tests.waiting import DEADLINE_S, eventually

CREATE = job_pb2.CreateJobRequest(job=job_pb2.Job(handler="h", delay={}))
SEND = job_pb2.SendJobsRequest(sends=[job_pb2.Send(request=CREATE)])


@pytest.fixture(autouse=True)
def _steady_heap(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system, "heap_bytes", lambda: 0)


def grow_heap(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system, "heap_bytes", itertools.count(0, ALLOWANCE_BYTES + 1).__next__)


async def slow_creates(api: Api, count: int) -> list[grpc.aio.StreamStreamCall]:
    """Begins calls of CreateJob whose requests do not arrive until `finish`. The node has them in this order."""
    calls, state = [], api.server.interceptor.arrivals
    for _ in range(count):
        before = len(state._turns) + sum(map(len, state._waiting))
        calls.append(api.channel.stream_stream("/raftsched.v1.JobService/CreateJob")(timeout=DEADLINE_S))
        await eventually(lambda n=before: len(state._turns) + sum(map(len, state._waiting)) > n, "the call begins")
    return calls


async def finish(call: grpc.aio.StreamStreamCall) -> bool:
    """Sends the request unless the call has been refused, and returns whether it is served."""
    if not call.done():
        await call.write(CREATE.SerializeToString())
        await call.done_writing()
    try:
        assert job_pb2.CreateJobResponse.FromString(await call.read()).job.id
    except grpc.aio.AioRpcError as error:
        refusal = error_of(error)
    else:
        return True
    assert refusal == (grpc.StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED", [])
    return False


@pytest.fixture
def no_further_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arrivals, "MOST_TURNS", FEWEST_TURNS)


async def test_slow_calls_neither_hold_up_others_nor_are_refused(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arrivals, "PATIENCE_S", 0)
    slow = await slow_creates(api, 3 * FEWEST_TURNS)
    large = job_pb2.CreateJobRequest(job=job_pb2.Job(handler="h", delay={}, payload=bytes(1 << 20)))
    for request in (large, CREATE):
        assert (await api.jobs.CreateJob(request, timeout=DEADLINE_S)).job.id
    assert [await finish(call) for call in slow] == [True] * len(slow)


@pytest.mark.usefixtures("no_further_turns")
async def test_a_health_check_needs_no_turn(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arrivals, "MAX_WAITING", 0)
    slow = await slow_creates(api, FEWEST_TURNS)
    assert (await HealthStub(api.channel).Check(HealthCheckRequest(), timeout=DEADLINE_S)).status
    assert all([await finish(call) for call in slow])


@pytest.mark.usefixtures("no_further_turns")
async def test_a_waiting_call_takes_the_turn_of_the_newest_slow_one(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arrivals, "PATIENCE_S", 0)
    *older, newest = await slow_creates(api, FEWEST_TURNS)
    assert (await api.jobs.CreateJob(CREATE, timeout=DEADLINE_S)).job.id
    await newest.code()
    assert await finish(newest) is False
    assert [await finish(call) for call in older] == [True] * len(older)


@pytest.mark.usefixtures("no_further_turns")
async def test_calls_wait_for_their_turns_up_to_a_limit(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arrivals, "PATIENCE_S", DEADLINE_S)
    monkeypatch.setattr(arrivals, "MAX_WAITING", 2)
    slow = await slow_creates(api, FEWEST_TURNS + 2)
    with pytest.raises(grpc.aio.AioRpcError, match="too many large requests"):
        await api.jobs.CreateJob(CREATE, timeout=DEADLINE_S)
    # Neither a cancelled turn nor a cancelled wait holds up the last call.
    slow.pop(FEWEST_TURNS).cancel()
    slow.pop(0).cancel()
    assert [await finish(call) for call in reversed(slow)] == [True] * FEWEST_TURNS


@pytest.mark.usefixtures("no_further_turns")
async def test_streams_that_are_opened_ahead_give_up_their_turns(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arrivals, "PATIENCE_S", 0)
    streams = [api.jobs.SendJobs(timeout=DEADLINE_S) for _ in range(3 * FEWEST_TURNS)]
    await asyncio.gather(*(stream.initial_metadata() for stream in streams))
    await eventually(lambda: not any(api.server.interceptor.arrivals._waiting), "all streams are read")
    for stream in streams:
        await stream.write(SEND)
        assert (await stream.read()).outcomes[0].created.job.id
        await stream.done_writing()


async def test_a_burst_of_small_calls_is_served(api: Api) -> None:
    responses = await asyncio.gather(*(api.jobs.CreateJob(CREATE, timeout=DEADLINE_S) for _ in range(200)))
    assert len({response.job.id for response in responses}) == 200


async def test_a_growing_heap_ends_all_but_the_oldest_slow_calls(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    slow = await slow_creates(api, SPARED_TURNS + 2)
    grow_heap(monkeypatch)
    await asyncio.gather(*(call.code() for call in slow[SPARED_TURNS:]))
    assert [await finish(call) for call in slow] == [True] * SPARED_TURNS + [False] * 2


async def test_a_heap_that_grows_once_ends_no_slow_call(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    slow = await slow_creates(api, SPARED_TURNS + 2)
    monkeypatch.setattr(system, "heap_bytes", lambda: ALLOWANCE_BYTES + 1)
    await eventually(lambda: api.server.interceptor.arrivals._has_spared_turns, "the node sheds")
    assert all([await finish(call) for call in slow])


async def test_a_growing_heap_ends_a_stream_that_waits_for_a_send(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    stream = api.jobs.SendJobs(timeout=DEADLINE_S)
    await stream.write(SEND)
    assert (await stream.read()).outcomes[0].created.job.id
    grow_heap(monkeypatch)
    with pytest.raises(grpc.aio.AioRpcError, match="too many large requests"):
        await stream.read()


async def test_a_call_without_a_request_is_refused(api: Api) -> None:
    (call,) = await slow_creates(api, 1)
    await call.done_writing()
    assert await call.details() == "The call has no request."


def test_the_heap_includes_what_the_process_has_allocated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()
    before_bytes, block = system.heap_bytes(), b"x" * (2 * ALLOWANCE_BYTES)
    assert system.heap_bytes() - before_bytes > len(block) / 2
