"""How a worker's stream is opened or refused, over a real channel."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc
import pytest

from raftsched.api.calls.interceptor import CallInterceptor
from raftsched.api.core_gate import CoreGate
from raftsched.api.executions import worker_service
from raftsched.api.executions.worker_service import WorkerService
from raftsched.client.errors import InvalidField, from_rpc
from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.v1 import worker_pb2_grpc
from raftsched.v1.worker_pb2 import WorkerMessage
from tests.unit.dispatch.stream_support import SETTINGS, LoopOnlyCore, hello
from tests.waiting import DEADLINE_S, EXPIRING_S


@asynccontextmanager
async def worker_stub(open_files: int = 1_024) -> AsyncIterator[Any]:
    """Provides a stub that is connected to a new WorkerService."""
    server = grpc.aio.server(interceptors=[CallInterceptor(CoreGate(LoopOnlyCore()))])
    service = WorkerService(LoopOnlyCore(), WorkerHub(), SETTINGS, open_files)
    worker_pb2_grpc.add_WorkerServiceServicer_to_server(service, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            yield worker_pb2_grpc.WorkerServiceStub(channel)
    finally:
        await server.stop(0)


async def read_to_end(call: Any) -> None:
    while await call.read() is not grpc.aio.EOF:
        pass


async def test_a_late_hello_gets_a_retryable_error(monkeypatch: pytest.MonkeyPatch) -> None:
    """A hello can be late because, while commits are slow, the worker is still opening its session at another node."""
    monkeypatch.setattr(worker_service, "HELLO_TIMEOUT_S", EXPIRING_S)
    async with worker_stub() as stub:
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await stub.Connect().read()
    error = from_rpc(refused.value)
    assert error.reason == "HELLO_TIMEOUT"
    # A protocol violation would make the worker exit.
    assert not isinstance(error, InvalidField)


async def test_a_worker_that_is_refused_during_the_welcome_receives_the_error() -> None:
    async with worker_stub() as stub:
        # Repeat, because only about one attempt in fifteen hits the race.
        for _ in range(100):
            call = stub.Connect()
            await call.write(hello())
            await call.write(WorkerMessage())
            with pytest.raises(grpc.aio.AioRpcError, match="the message is empty"):
                await asyncio.wait_for(read_to_end(call), DEADLINE_S)


async def test_a_worker_beyond_the_limit_is_refused_until_another_leaves() -> None:
    async with worker_stub(open_files=4) as stub, asyncio.timeout(DEADLINE_S):
        calls = [stub.Connect() for _ in range(3)]
        for call in calls:
            await call.write(hello())
            assert (await call.read()).HasField("welcome")
        with pytest.raises(grpc.aio.AioRpcError, match="at most 3 workers; raise its hard limit") as refused:
            await stub.Connect().read()
        assert from_rpc(refused.value).reason == "OVERLOADED"
        await calls[0].done_writing()
        await read_to_end(calls[0])
        late = stub.Connect()
        await late.write(hello())
        assert (await late.read()).HasField("welcome")
