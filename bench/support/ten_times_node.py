"""The cases of bench.ten_times that need a real node. Each yields the name of a stage when that stage ends.

The workers use the gRPC protocol directly instead of the SDK, each on a separate connection, so that one process can
simulate thousands of them.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any

import grpc

from raftsched.client import Client, JobSpec
from raftsched.v1 import worker_pb2, worker_pb2_grpc
from raftsched.v1.worker_pb2 import WorkerMessage

HANDLER = "bench"
QUEUES_PER_WORKER = 50
CALLS_AT_ONCE = 200
JOBS_PER_BATCH = 1_000
# This stage runs LONE_JOBS jobs one at a time at every size, while all other workers are idle.
LONE_STAGE = "lone job"
LONE_JOBS = 100


def workers(address: str, size: int) -> Iterator[str]:
    """Connects `size` workers to one queue, and runs one job per worker."""
    return _stages(address, [["default"]] * size)


def queues(address: str, size: int) -> Iterator[str]:
    """Runs one job in each of `size` queues. Each worker serves QUEUES_PER_WORKER of the queues."""
    names = [f"queue-{number}" for number in range(size)]
    return _stages(address, [names[first : first + QUEUES_PER_WORKER] for first in range(0, size, QUEUES_PER_WORKER)])


def _stages(address: str, served: Sequence[Sequence[str]]) -> Iterator[str]:
    fleet = [_Worker(address, names) for names in served]
    with asyncio.Runner() as runner:
        runner.run(_for_all(fleet, _Worker.connect))
        yield "connect"
        runner.run(_for_all(fleet, _Worker.beat))
        yield "heartbeat"
        runner.run(_create(address, [name for names in served for name in names]))
        runner.run(_for_all(fleet, _Worker.work))
        yield "create and run"
        runner.run(_run_lone_jobs(address))
        yield LONE_STAGE
        runner.run(_for_all(fleet, _Worker.leave))
        yield "leave"


class _Worker:
    def __init__(self, address: str, names: Sequence[str]) -> None:
        self._address = address
        self._queues = names
        self._done = 0

    async def connect(self) -> None:
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
        self._channel = grpc.aio.insecure_channel(self._address, options)
        self._call: Any = worker_pb2_grpc.WorkerServiceStub(self._channel).Connect()
        hello = worker_pb2.Hello(worker="bench", queues=self._queues, handlers=[HANDLER])
        await self._call.write(WorkerMessage(hello=hello))
        assert (await self._call.read()).HasField("welcome")

    async def beat(self) -> None:
        await self._call.write(WorkerMessage(heartbeat={"sequence": 1}))
        assert (await self._call.read()).HasField("renewed")

    async def work(self) -> None:
        """Runs as many executions as the worker has queues."""
        total = self._done + len(self._queues)
        await self._call.write(WorkerMessage(credit={"total": total}))
        unconfirmed = 0
        while self._done < total or unconfirmed:
            message = await self._call.read()
            if message.HasField("lease_batch"):
                await self._acknowledge(message.lease_batch)
                unconfirmed += 1
            else:
                assert message.confirm == worker_pb2.Confirm(sequence=message.confirm.sequence or 1), message
                unconfirmed -= 1

    async def _acknowledge(self, batch: worker_pb2.LeaseBatch) -> None:
        self._done += len(batch.execution_ids)
        times_ms = [int(time.time() * 1_000)] * len(batch.execution_ids)
        ack = worker_pb2.Ack(sequence=self._done)
        ack.leases.add(token=batch.token, execution_ids=batch.execution_ids, started_ms=times_ms, ended_ms=times_ms)
        await self._call.write(WorkerMessage(ack=ack))

    async def leave(self) -> None:
        await self._call.write(WorkerMessage(goodbye={}))
        while await self._call.read():
            pass
        await self._channel.close()


async def _for_all(fleet: Sequence[_Worker], action: Callable[[_Worker], Awaitable[None]]) -> None:
    for first in range(0, len(fleet), CALLS_AT_ONCE):
        await asyncio.gather(*map(action, fleet[first : first + CALLS_AT_ONCE]))


async def _create(address: str, names: Sequence[str]) -> None:
    async with Client([address]) as client:
        for first in range(0, len(names), JOBS_PER_BATCH):
            await client.create_many([JobSpec(HANDLER, queue=name) for name in names[first : first + JOBS_PER_BATCH]])


async def _run_lone_jobs(address: str) -> None:
    worker = _Worker(address, ["lone"])
    await worker.connect()
    async with Client([address]) as client:
        for _ in range(LONE_JOBS):
            await client.create(HANDLER, queue="lone")
            await worker.work()
    await worker.leave()
