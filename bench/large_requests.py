"""Floods a node with large requests, and measures its private memory. Exits with 1 if a load misses a target.

The targets: the node stays within the 512 MiB that the Helm chart requests, and gives the memory back afterwards. Some
calls are served, and all others are refused as overloaded. Meanwhile small calls succeed and a worker keeps its stream.

With --cgroup, the kernel enforces the limit too, and counts the page cache and the sockets' buffers. As root:

    mkdir /sys/fs/cgroup/node && echo 512M > /sys/fs/cgroup/node/memory.max
    python -m bench.large_requests --cgroup /sys/fs/cgroup/node
"""

import argparse
import asyncio
import base64
import json
import os
import shlex
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import grpc
from google.rpc import status_pb2

from bench.support.memory import MIB, PeakWatch, private_bytes
from raftsched.client import Client, RaftschedError
from raftsched.client.errors import from_status
from raftsched.dispatch.fragments import SMALLEST_BYTES
from raftsched.v1 import job_pb2, worker_pb2, worker_pb2_grpc
from tests.cluster.api import error_of
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import now_ms
from tests.cluster.raw_worker import Message, RawWorker

LIMIT_MIB = 512
# How much more than before the flood the node may have afterwards, for its caches, and how soon it must get there.
KEPT_MIB, SETTLING_S = 128, 10
TIMEOUT_S = 60.0
SERVED, OVERLOADED = "served", "OVERLOADED"
_JOBS = "/raftsched.v1.JobService/"
_TOKEN, _EXECUTION = 0x1111_1111_1111_1111, 0x2222_2222_2222_2222


@dataclass(frozen=True)
class Flood:
    """Makes `calls` concurrent calls to the first node. Each public method is a load, and returns their outcomes."""

    cluster: Cluster
    calls: int
    payload: bytes

    async def one_connection(self) -> list[str]:
        """A plain stub, which neither limits its calls nor retries them."""
        async with self._channels(1) as channels:
            return await self._call_each(channels * self.calls, "CreateJob", self._create().SerializeToString())

    async def many_connections(self) -> list[str]:
        async with self._channels(self.calls) as channels:
            return await self._call_each(channels, "CreateJob", self._create().SerializeToString())

    async def batches(self) -> list[str]:
        """A quarter as many calls, each with four times as many bytes in smaller jobs."""
        jobs = [self._create(len(self.payload) // 16).job] * 64
        async with self._channels(self.calls // 4) as channels:
            request = job_pb2.BatchCreateJobsRequest(jobs=jobs)
            return await self._call_each(channels, "BatchCreateJobs", request.SerializeToString())

    async def medium(self) -> list[str]:
        """Three times as many calls, each with an eighth of the bytes."""
        async with self._channels(self.calls // 4) as channels:
            request = self._create(len(self.payload) // 8)
            return await self._call_each(channels * 12, "CreateJob", request.SerializeToString())

    async def open_streams(self) -> list[str]:
        """Streams of SendJobs, which have each carried a small job before."""

        async def send(stream: "grpc.aio.StreamStreamCall[bytes, bytes]", message: bytes) -> None:
            # If the write fails, the read raises the stream's status.
            await asyncio.gather(stream.write(message), return_exceptions=True)
            (outcome,) = job_pb2.SendJobsResponse.FromString(await stream.read()).outcomes
            if outcome.HasField("error"):
                status = status_pb2.Status(code=outcome.error.code, details=outcome.error.details)
                raise from_status(status.code, outcome.error.message, status.SerializeToString())

        async def used_stream(channel: grpc.aio.Channel) -> "grpc.aio.StreamStreamCall[bytes, bytes]":
            # A node that still expects an earlier flood may refuse a stream whose first message is late.
            for _ in range(int(TIMEOUT_S)):
                if await _outcome(send(stream := channel.stream_stream(f"{_JOBS}SendJobs")(), small)) == SERVED:
                    return stream
                await asyncio.sleep(1)
            raise TimeoutError("no stream has carried its small job")

        small, large = (
            job_pb2.SendJobsRequest(sends=[job_pb2.Send(request=self._create(size))]).SerializeToString()
            for size in (1, None)
        )
        async with self._channels(self.calls) as channels:
            streams: list[grpc.aio.StreamStreamCall[bytes, bytes]] = []
            for start in range(0, len(channels), 50):
                streams += await asyncio.gather(*map(used_stream, channels[start : start + 50]))
            outcomes = await asyncio.gather(*(_outcome(send(stream, large)) for stream in streams))
        # If the node ends a stream during a write, grpc.aio's client puts INTERNAL in the place of the node's status.
        return [OVERLOADED if outcome == "INTERNAL" else outcome for outcome in outcomes]

    async def sdk(self) -> list[str]:
        """Clients of the SDK, with two calls each, which is as many as one sends at once. They retry."""
        async with AsyncExitStack() as stack:
            new = partial(Client, [self.cluster.addresses[1]], timeout_s=TIMEOUT_S)
            clients = [await stack.enter_async_context(new()) for _ in range(self.calls // 4)]
            creates = (client.create("large", delay=3_600, payload=self.payload) for client in clients * 2)
            return await asyncio.gather(*map(_outcome, creates))

    async def rest(self) -> list[str]:
        """At most 500 calls, because the HTTP port takes few more connections."""

        async def post() -> str:
            async with session.post(url, data=body, headers={"Content-Type": "application/json"}) as response:
                return SERVED if response.ok else (await response.json(content_type=None))["reason"]

        job = {"handler": "large", "delay": "3600s", "payload_base64": base64.b64encode(self.payload).decode()}
        url = f"{self.cluster.http_url(1)}/api/jobs"
        body = json.dumps(job).encode()
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=500)) as session:
            return await asyncio.gather(*(post() for _ in range(min(self.calls, 500))))

    async def results(self) -> list[str]:
        """A quarter as many workers, which each report one large result in fragments, as those of the SDKs do."""
        count = self.calls // 4
        jobs = [job_pb2.Job(handler="large", queue="results", delay={})] * count
        self.cluster.node(1).jobs.BatchCreateJobs(job_pb2.BatchCreateJobsRequest(jobs=jobs), timeout=TIMEOUT_S)
        all_leased, times = asyncio.Barrier(count), [now_ms()]
        done = worker_pb2.Completed(
            token=_TOKEN, execution_ids=[_EXECUTION], started_ms=times, ended_ms=times, results=[self.payload]
        )
        template = Message(ack=worker_pb2.Ack(sequence=1, leases=[done])).SerializeToString()
        async with self._channels(count) as channels, asyncio.timeout(5 * TIMEOUT_S):
            return await asyncio.gather(*(_Worker(channel).report(template, all_leased) for channel in channels))

    def _create(self, size_bytes: int | None = None) -> job_pb2.CreateJobRequest:
        job = job_pb2.Job(handler="large", delay={"seconds": 3_600}, payload=self.payload[:size_bytes])
        return job_pb2.CreateJobRequest(job=job)

    @asynccontextmanager
    async def _channels(self, count: int) -> AsyncIterator[list[grpc.aio.Channel]]:
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0)]
        options.append(("grpc.max_receive_message_length", -1))
        async with AsyncExitStack() as stack:
            new = partial(grpc.aio.insecure_channel, self.cluster.addresses[1], options)
            channels = [await stack.enter_async_context(new()) for _ in range(count)]
            await asyncio.gather(*(channel.channel_ready() for channel in channels))
            yield channels

    async def _call_each(self, channels: Sequence[grpc.aio.Channel], method: str, request: bytes) -> list[str]:
        calls = [channel.unary_unary(_JOBS + method)(request, timeout=TIMEOUT_S) for channel in channels]
        return await asyncio.gather(*map(_outcome, calls))


LOADS = [name for name, member in vars(Flood).items() if callable(member) and not name.startswith("_")]


async def _outcome(call: Awaitable[object]) -> str:
    try:
        await call
    except grpc.aio.AioRpcError as error:
        code, reason, _ = error_of(error)
        return reason or code.name
    except RaftschedError as error:
        return error.reason
    return SERVED


class _Worker:
    """A worker that takes one job. `RawWorker` would need three threads for each."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._outgoing = asyncio.Queue[Message]()
        self._tokens: list[int] = []
        self._stream = worker_pb2_grpc.WorkerServiceStub(channel).Connect(self._messages())

    async def report(self, template: bytes, all_leased: asyncio.Barrier) -> str:
        """Acknowledges the job with `template`, an Ack for _TOKEN and _EXECUTION. To build its own would take long."""
        send = self._outgoing.put_nowait
        send(Message(credit=worker_pb2.Credit(total=1)))
        lease = await self._receive("lease_batch")
        self._tokens.append(lease.token)
        await all_leased.wait()
        data, unsent = template[:SMALLEST_BYTES], memoryview(template)[SMALLEST_BYTES:]
        for placeholder, own in ((_TOKEN, lease.token), (_EXECUTION, lease.execution_ids[0])):
            data = data.replace(placeholder.to_bytes(8, "little"), own.to_bytes(8, "little"), 1)
        send(Message(fragment=worker_pb2.Fragment(data=data, remaining_bytes=len(unsent))))
        while unsent:
            if size_bytes := (await self._receive("fragment_receipt")).next_bytes:
                data, unsent = bytes(unsent[:size_bytes]), unsent[size_bytes:]
                send(Message(fragment=worker_pb2.Fragment(data=data, remaining_bytes=len(unsent))))
        confirm = await self._receive("confirm")
        return OVERLOADED if confirm.retry else "stale" if confirm.stale_execution_ids else SERVED

    async def _messages(self) -> AsyncIterator[Message]:
        yield Message(hello=worker_pb2.Hello(worker="large", queues=["results"], uses_fragments=True))
        due_s = 0.0
        while True:
            if time.monotonic() >= due_s:
                due_s = time.monotonic() + 2
                yield Message(heartbeat=worker_pb2.Heartbeat(held_tokens=self._tokens))
            with suppress(TimeoutError):
                async with asyncio.timeout(1):
                    message = await self._outgoing.get()
                yield message

    async def _receive(self, kind: str) -> Any:
        while not (message := await self._stream.read()).HasField(kind):
            assert not message.HasField("session_lost"), message
        return getattr(message, kind)


@contextmanager
def _bystanders(cluster: Cluster) -> Iterator[Counter[str]]:
    """Makes small calls without retries, and sends a worker's heartbeats. Yields the count of their outcomes."""
    outcomes, ended = Counter[str](), threading.Event()
    small = job_pb2.CreateJobRequest(job=job_pb2.Job(handler="small", delay={"seconds": 3_600}))

    def repeat(worker: RawWorker) -> None:
        while not ended.wait(0.1):
            try:
                worker.heartbeat()
                cluster.node(1).jobs.CreateJob(small, timeout=10)
                outcomes[SERVED] += 1
            except grpc.RpcError as error:
                outcomes[error_of(error)[1] or repr(error)] += 1
            except AssertionError as error:
                outcomes[str(error)] += 1

    with RawWorker(cluster.node(1)) as worker:
        worker.hello("bystander", "unused")
        (thread := threading.Thread(target=repeat, args=(worker,))).start()
        try:
            yield outcomes
        finally:
            ended.set()
            thread.join()


def measure(cluster: Cluster, load: Callable[[], Awaitable[list[str]]]) -> list[str]:
    """Runs one load, prints its figures, and returns the targets that it has missed."""

    async def run() -> Counter[str]:
        return Counter(await load())

    pid = cluster.nodes[1].pid
    before_mib = private_bytes(pid) // MIB
    with PeakWatch(lambda: {"node": pid}).watching(0.01) as watch, _bystanders(cluster) as small:
        large = asyncio.run(run())
    cluster.nodes[1].require_alive()
    deadline_s = time.monotonic() + SETTLING_S
    while (after_mib := private_bytes(pid) // MIB) > before_mib + KEPT_MIB and time.monotonic() < deadline_s:
        time.sleep(0.1)
    peak_mib = watch.peak_bytes["node"] // MIB
    print(f"{before_mib} MiB before, {peak_mib} at most, {after_mib} after; large: {dict(large)}; small: {dict(small)}")
    targets = {
        "the node stays within its limit": peak_mib < LIMIT_MIB,
        "the memory is given back": after_mib <= before_mib + KEPT_MIB,
        "large calls are served or refused": SERVED in large and large.keys() <= {SERVED, OVERLOADED},
        "small calls are served": small.keys() <= {SERVED, OVERLOADED} and small[SERVED] > small[OVERLOADED],
    }
    return [name for name, is_met in targets.items() if not is_met]


def _python_in(cgroup: Path, directory: Path) -> str:
    """Returns an interpreter that joins the cgroup before it allocates anything."""
    script = directory / "python"
    members, python = shlex.quote(str(cgroup / "cgroup.procs")), shlex.quote(sys.executable)
    script.write_text(f'#!/bin/sh -e\necho $$ > {members}\nexec {python} "$@"\n')
    script.chmod(0o700)
    return str(script)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--load", choices=LOADS, action="append", help="may be repeated; by default, all")
    parser.add_argument("--calls", type=int, default=600, help="the number of concurrent calls")
    parser.add_argument("--bytes", type=int, default=4_000_000, help="the size of a payload")
    parser.add_argument("--nodes", type=int, default=1, help="the first node gets the load, and is measured")
    parser.add_argument("--cgroup", type=Path, help="the directory of a cgroup with a memory limit, for the first node")
    options = parser.parse_args(arguments)
    missed = []
    with tempfile.TemporaryDirectory(prefix="raftsched-bench-") as name:
        directory = Path(name)
        python = _python_in(options.cgroup, directory) if options.cgroup else sys.executable
        # With a variable of Python's, the harness starts the node anew, and does not fork it from a shared process.
        machines = {1: Machine(environment={"PYTHONUNBUFFERED": "1"}, python=python)}
        cluster = Cluster(directory / "cluster", nodes=options.nodes, session_ttl_ms=10_000, machines=machines)
        with cluster.running():
            flood = Flood(cluster, options.calls, os.urandom(options.bytes))
            for load in options.load or LOADS:
                print(f"{load}: ", end="", flush=True)
                missed += [f"{load}: {target}" for target in measure(cluster, getattr(flood, load))]
    for target in missed:
        print("missed in", target)
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
