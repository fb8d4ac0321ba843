"""Creates that arrive while another is in flight share a command, and each gets the same result as it would alone."""

import asyncio
from dataclasses import dataclass
from typing import Any

import pytest

from raftsched.api.calls.callers import CALLER_KEY
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs import create_batcher
from raftsched.api.jobs.service import JobService
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import DisksNearlyFull, IdempotencyConflict, NoQuorum
from raftsched.v1 import job_pb2
from tests.unit.api.support import START_MS, Api

TRACE = f"00-{'1' * 32}-{'2' * 16}-01"


@dataclass
class Call:
    """A fake gRPC context."""

    name: str = "ann"
    trace: str = ""
    remaining_s: float = 10

    def time_remaining(self) -> float:
        return self.remaining_s

    def peer(self) -> str:
        return "test"

    def invocation_metadata(self) -> list[tuple[str, str]]:
        return [(CALLER_KEY, self.name), ("traceparent", self.trace)]

    def auth_context(self) -> dict[str, list[bytes]]:
        return {}


class BlockedService:
    """A service whose first create stays in flight until `finish` is called. `commands` records the later commands."""

    def __init__(self, api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
        self.commands: list[command_pb2.Command] = []
        self._service = JobService(CoreGate(api.core), lambda: START_MS)
        self._go, self._submit = asyncio.Event(), api.core.submit
        monkeypatch.setattr(api.core, "submit", self._block_first)
        monkeypatch.setattr(create_batcher, "MAX_BATCH_WAIT_S", 1_000)
        self._first = self.create("first")

    def create(self, key: str, call: Call | None = None, **fields: object) -> asyncio.Task[Any]:
        request = job_pb2.CreateJobRequest(job=job_pb2.Job(handler="h", run_at={}, **fields), request_id=key)
        return asyncio.create_task(self._service.CreateJob(request, call or Call()))

    async def finish(self, *calls: asyncio.Task[Any]) -> list[Any]:
        asyncio.get_running_loop().call_soon(self._go.set)
        return (await asyncio.gather(self._first, *calls, return_exceptions=True))[1:]

    async def _block_first(self, command: command_pb2.Command, *more: Any) -> Any:
        if command.create_jobs.key == "first":
            await self._go.wait()
        else:
            self.commands.append(command)
        return await self._submit(command, *more)


@pytest.fixture
async def blocked(api: Api, monkeypatch: pytest.MonkeyPatch) -> BlockedService:
    return BlockedService(api, monkeypatch)


async def test_a_hundred_creates_share_a_command(blocked: BlockedService) -> None:
    responses = await blocked.finish(*(blocked.create(str(n), payload=b"%d" % n, priority=n % 3) for n in range(150)))
    assert [(int(one.job.payload), one.job.priority) for one in responses] == [(n, n % 3) for n in range(150)]
    assert [len(command.create_each.create.jobs) for command in blocked.commands] == [100, 50]


async def test_retries_and_conflicts_within_a_batch_are_reported(blocked: BlockedService) -> None:
    new, repeat, other = await blocked.finish(blocked.create("a"), blocked.create("a"), blocked.create("a", priority=1))
    assert (new.existed, repeat.existed, repeat.job, len(blocked.commands)) == (False, True, new.job, 1)
    assert isinstance(other, IdempotencyConflict)


async def test_callers_traces_and_deadlines_are_not_mixed(blocked: BlockedService) -> None:
    calls = [Call(), Call(name="bob"), Call(trace=TRACE), Call(remaining_s=3)] * 2
    await blocked.finish(*(blocked.create(str(number), call) for number, call in enumerate(calls)))
    signed = [(command.audit.caller.name, command.trace) for command in blocked.commands]
    assert signed == [("ann", ""), ("bob", ""), ("ann", TRACE), ("ann", "")]


async def test_a_cancelled_caller_does_not_affect_the_others(blocked: BlockedService) -> None:
    gone, *others = map(blocked.create, "abc")
    asyncio.get_running_loop().call_soon(gone.cancel)
    assert [response.job.id for response in await blocked.finish(*others)] == [2, 3]


async def test_a_hung_create_does_not_block_the_others(
    blocked: BlockedService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(create_batcher, "MAX_BATCH_WAIT_S", 0.001)
    assert [response.job.id for response in await asyncio.gather(*map(blocked.create, "ab"))] == [1, 2]
    await blocked.finish()


@pytest.mark.parametrize(("lost", "error"), [("has_quorum", NoQuorum), ("takes_work", DisksNearlyFull)])
async def test_each_caller_receives_a_refusal(
    api: Api, blocked: BlockedService, lost: str, error: type[Exception]
) -> None:
    calls = [*map(blocked.create, "ab")]
    asyncio.get_running_loop().call_soon(setattr, api.core, lost, False)
    assert [type(response) for response in await blocked.finish(*calls)] == [error, error]
