"""GetOutput changes between the worker and the store without a lost or doubled byte, and spares the worker."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Any, cast

import grpc
import pytest

from raftsched.api.output import reading, relay, watches
from raftsched.client import Client, InvalidField, OutputPart
from raftsched.client.errors import from_rpc
from raftsched.dispatch.output_channel import IN_FLIGHT, OutputChannel
from raftsched.dispatch.worker_hub import ConnectedStream, WorkerHub
from raftsched.internal.v1.command_pb2 import CloseSession, Command, KeepNotes, RetryNow
from raftsched.model.errors import ProtocolViolation
from raftsched.v1.execution_pb2 import GetOutputRequest
from raftsched.v1.worker_pb2 import OutputChunk, OutputRequest, ServerMessage
from tests.unit.api.support import Api, running_api
from tests.waiting import EXPIRING_S


class Run:
    """An execution, and the worker's end of its stream. The worker has `text` for the newest lease."""

    def __init__(self, api: Api, client: Client) -> None:
        self.api, self.client = api, client
        self.output: OutputChannel | None = OutputChannel(self._respond)
        self.text, self.has_ended, self.is_silent, self.requests = "", False, False, 0
        self.session, self.token = api.core.open_session(), 0

    def _respond(self, message: ServerMessage) -> None:
        request, data = message.output_request, self.text.encode()
        self.requests += 1
        offset = max(0, len(data) - request.max_bytes) if request.from_end else request.offset
        chunk = OutputChunk(request=request.request, is_known=bool(data) and request.token == self.token)
        if chunk.is_known:
            chunk.text = data[offset : offset + request.max_bytes].decode(errors="ignore")
            chunk.offset, chunk.size, chunk.has_ended = offset, len(data), self.has_ended
        if self.output is not None and not self.is_silent:
            self.output.receive(chunk)

    def apply(self, **command: Any) -> Any:
        result = self.api.core.apply(Command(**command))
        self.api.core.machine.commit()
        return result

    def lease(self) -> None:
        leased = self.api.core.lease(self.session)
        self.api.core.machine.commit()
        self.token, self.text, self.has_ended = leased.token, "", False

    def note(self, kind: str, output: str, **fields: Any) -> None:
        note = {"token": self.token, "execution_id": 1, "output": output, "output_kind": f"OUTPUT_KIND_{kind}"}
        self.apply(keep_notes=KeepNotes(notes=[note | fields]))

    def fail(self) -> None:
        self.has_ended = True
        self.apply(fail={"failures": [{"token": self.token, "execution": 1, "error": "boom"}]})

    def succeed(self) -> None:
        self.has_ended, one = True, (1).to_bytes(8)
        self.apply(
            ack={"blocks": [{"token": self.token, "executions": one, "started_ms": bytes(8), "ended_ms": bytes(8)}]}
        )

    async def parts(self, **options: Any) -> list[OutputPart]:
        return [part async for part in self.client.output(1, **options)]


@pytest.fixture
async def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Run]:
    monkeypatch.setattr(reading, "POLL_S", 0.01)
    monkeypatch.setattr(watches, "POLL_S", 0.0)
    monkeypatch.setattr(relay, "TIMEOUT_S", 60)
    hub = WorkerHub()
    async with running_api(tmp_path, hub=hub) as api, Client([api.address]) as client:
        await client.create("h")
        api.core.fire()
        run = Run(api, client)
        run.lease()
        hub.add(cast("ConnectedStream", run))
        yield run


async def test_a_follower_gets_each_byte_once_from_the_worker_the_store_and_the_next_attempt(run: Run) -> None:
    run.text = "é live\n"
    parts = run.client.output(1, follow=True)
    assert (await anext(parts)).text == run.text
    run.note("FINAL", "語" * 50_000, output_head="é live\nhead", omitted_bytes=7)
    run.fail()
    run.apply(retry_now=RetryNow(execution=1))
    run.lease()
    run.text = "second"
    run.succeed()
    rest = [part async for part in parts]
    assert "".join("_" * one.omitted_bytes + one.text for one in rest) == "head_______" + "語" * 50_000 + "second"
    assert [one.attempt for one in rest] == [1, 1, 1, 1, 2]
    (first,) = await run.parts(attempt_token=rest[0].attempt_token, from_end=True)
    assert (first.text, first.omitted_bytes) == ("語" * 2_730, 19 + 150_000 - 8_190)
    run.apply(close_session=CloseSession(session=run.session))
    assert "no output of it is kept" in (await run.parts())[-1].remark


async def test_a_follower_gets_what_a_stopped_handler_writes_while_it_cleans_up(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reading, "PATIENCE_S", 3_600)
    run.text = "begun\n"
    parts = run.client.output(1, follow=True, attempt_token=run.token)
    assert (await anext(parts)).text == run.text
    run.note("FINAL", "begun\nstopped\n")
    run.fail()
    run.text, run.has_ended = "begun\nstopped\n", False
    assert (await anext(parts)).text == "stopped\n"
    run.text, run.has_ended = run.text + "cleanup\n", True
    assert [part.text async for part in parts] == ["cleanup\n"]


async def test_a_worker_that_is_old_silent_or_dead_leaves_its_checkpoint(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(relay, "TIMEOUT_S", EXPIRING_S)
    run.note("CHECKPOINT", "tail", omitted_bytes=5)
    run.text, run.is_silent = "beginning", True
    (part,) = await run.parts()
    assert (part.omitted_bytes, part.text, "cannot be reached" in part.remark) == (5, "tail", True)
    monkeypatch.setattr(relay, "TIMEOUT_S", 60)
    run.output = None
    assert "serves no live output" in (await run.parts())[0].remark
    run.apply(close_session=CloseSession(session=run.session))
    (part,) = await run.parts()
    assert (part.text, "last checkpoint" in part.remark) == ("tail", True)


async def test_a_follower_loses_nothing_while_its_worker_reconnects(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reading, "PATIENCE_S", 3_600)
    monkeypatch.setattr(relay, "TIMEOUT_S", EXPIRING_S)
    run.note("CHECKPOINT", "ning", omitted_bytes=5)
    run.text, run.is_silent = "beginning", True
    async with aclosing(cast("Any", run.client.output(1, follow=True))) as parts:
        assert not (await anext(parts)).text
        run.is_silent = False
        monkeypatch.setattr(relay, "TIMEOUT_S", 60)
        assert (await anext(parts)).text == "beginning"


async def test_viewers_share_their_requests(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "POLL_S", 3_600)
    monkeypatch.setattr(watches, "_IDLE_S", 3_600)
    run.text = "0123456789"
    requests = [GetOutputRequest(execution_id=1, cursor=f"{run.token}.{at % 11}.0") for at in range(50)]
    await run.api.executions.GetOutput(requests[0])
    responses = await asyncio.gather(*map(run.api.executions.GetOutput, requests))
    assert [one.text for one in responses] == [run.text[at % 11 :] for at in range(50)]
    assert run.requests == 1


async def test_a_stream_has_few_requests_in_flight_and_takes_only_their_responses() -> None:
    sent: list[ServerMessage] = []
    channel = OutputChannel(sent.append)
    asking = [asyncio.create_task(channel.ask(OutputRequest(max_bytes=1024))) for _ in range(20)]
    await asyncio.sleep(0)
    channel.receive(OutputChunk(request=IN_FLIGHT + 1, text="not asked for"))
    channel.receive(OutputChunk(request=1, text="a"))
    assert len(sent) == IN_FLIGHT
    assert (await asking[0]).text == "a"
    with pytest.raises(ProtocolViolation):
        channel.receive(OutputChunk(request=2, text="x" * 70_000))
    for task in asking:
        task.cancel()


async def refusal(call: Any) -> str:
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    return from_rpc(raised.value).reason


async def test_bad_requests_are_refused(run: Run) -> None:
    for cursor in ("x", "1.2", "1.2.9", f"1.{10**16 - 1}.0", "1.2.0\n"):
        assert (
            await refusal(run.api.executions.GetOutput(GetOutputRequest(execution_id=1, cursor=cursor)))
            == "INVALID_FIELD"
        )
    assert await refusal(run.api.executions.GetOutput(GetOutputRequest(execution_id=2))) == "EXECUTION_NOT_FOUND"
    with pytest.raises(InvalidField, match="attempt_token"):
        await run.parts(attempt_token=run.token + 1)
