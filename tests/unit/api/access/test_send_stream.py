"""On the stream of SendJobs, tokens, roles, rates, audit and traces apply to each send."""

from typing import Any

import grpc
import pytest

from raftsched.api.access import guard
from raftsched.api.calls import send_streams
from raftsched.api.calls.grpc_types import END_OF_STREAM
from raftsched.api.jobs import admission
from raftsched.client import Role
from raftsched.client.errors import from_refusal, from_rpc
from raftsched.state.queries.audit import RecordFilter, list_records
from raftsched.v1 import job_pb2
from tests.unit.api.access.support import Teams, bearer
from tests.unit.api.support import Api
from tests.waiting import DEADLINE_S

TRACE = f"00-{'1' * 32}-{'2' * 16}-01"


async def opened(teams: Teams, **grant: Any) -> Any:
    metadata = (*bearer(await teams.token(Role.EDITOR, **grant)), ("traceparent", TRACE.replace("1", "3")))
    return teams.api.jobs.SendJobs(metadata=metadata, timeout=DEADLINE_S)


def send(**job: Any) -> job_pb2.Send:
    return job_pb2.Send(request={"job": {"handler": "h", "delay": {}, **job}})


async def reasons(stream: Any, *sends: job_pb2.Send, timeout_ms: int = 0) -> list[str]:
    await stream.write(job_pb2.SendJobsRequest(sends=sends, timeout_ms=timeout_ms))
    return [from_refusal(one.error).reason if one.HasField("error") else "OK" for one in (await stream.read()).outcomes]


async def test_each_send_is_authorized_and_checked_alone(teams: Teams) -> None:
    stream = await opened(teams, queues=["default"])
    sends = send(namespace="bank"), send(queue="other"), send(), send(priority=99), send(name="shop-job")
    assert await reasons(stream, *sends) == [*["PERMISSION_DENIED"] * 2, "OK", "INVALID_FIELD", "NAME_TAKEN"]
    assert await reasons(stream, send()) == ["OK"]


async def test_the_first_send_gets_a_name_whatever_its_schedule(teams: Teams) -> None:
    recurring = send(name="n", delay=None, cron={"expression": "@daily"})
    assert await reasons(await opened(teams), recurring, send(name="n")) == ["OK", "NAME_TAKEN"]


async def test_a_revoked_token_sends_nothing_more(teams: Teams) -> None:
    stream = await opened(teams)
    assert await reasons(stream, send()) == ["OK"]
    await teams.admin.revoke("t1")
    with pytest.raises(grpc.aio.AioRpcError) as refused:
        await reasons(stream, send())
    assert refused.value.code() is grpc.StatusCode.UNAUTHENTICATED


async def test_each_send_counts_against_the_rate(teams: Teams, monkeypatch: pytest.MonkeyPatch) -> None:
    stream, now_s = await opened(teams, calls_per_s=2), guard.monotonic()
    monkeypatch.setattr(guard, "monotonic", lambda: now_s)
    assert await reasons(stream, *[send()] * 3) == ["OK", "OK", "OVERLOADED"]


async def test_each_send_has_its_own_trace_record_and_response(teams: Teams) -> None:
    stream, traced = await opened(teams), job_pb2.Send(request=send().request, traceparent=TRACE, id_only=True)
    await stream.write(job_pb2.SendJobsRequest(sends=[send(), traced]))
    whole, short = (one.created.job for one in (await stream.read()).outcomes)
    assert (whole.namespace, short) == ("shop", job_pb2.Job(id=whole.id + 1))
    core = teams.api.core
    core.fire()
    assert [(one.traceparent, len(one.execution_ids)) for one in core.lease(core.open_session()).traces] == [(TRACE, 1)]
    (record,) = list_records(core.machine.view(), RecordFilter(job=short.id), limit=10).records
    assert record.caller.name == "t1"


async def test_an_overloaded_node_keeps_the_stream(teams: Teams, monkeypatch: pytest.MonkeyPatch) -> None:
    stream = await opened(teams)
    with monkeypatch.context() as patch:
        patch.setattr(admission, "WINDOW", 0)
        assert await reasons(stream, send(), send(), timeout_ms=1) == ["OVERLOADED"] * 2
    assert await reasons(stream, send()) == ["OK"]


@pytest.mark.parametrize(("sends", "field"), [([], "sends"), ([send(payload=bytes(200_000))] * 27, "request")])
async def test_an_empty_or_oversized_message_ends_the_stream(teams: Teams, sends: list[Any], field: str) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as refused:
        await reasons(await opened(teams), *sends)
    assert from_rpc(refused.value).field == field


async def test_an_idle_stream_ends_cleanly(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(send_streams, "IDLE_S", 0.001)
    assert await api.jobs.SendJobs(timeout=DEADLINE_S).read() is END_OF_STREAM


async def test_a_draining_node_ends_its_streams_cleanly(teams: Teams) -> None:
    stream = await opened(teams)
    assert await reasons(stream, send()) == ["OK"]
    teams.api.server.interceptor.send_streams.drain()
    assert await stream.read() is END_OF_STREAM
