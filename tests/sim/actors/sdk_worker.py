"""Runs the Python SDK's real worker on simulated time, with its own credit, prefetch, heartbeats and reconnects.

Only gRPC, the clocks and the random numbers are replaced. Handlers must be coroutines, because there are no threads.
"""

import asyncio
import itertools
import operator
import random
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from types import SimpleNamespace
from typing import cast
from unittest import mock

import grpc.aio

from raftsched import Worker
from raftsched.client import errors
from raftsched.client.calls.key_calls import KeyCalls
from raftsched.client.transport import chance
from raftsched.client.worker import link, runners, streams
from raftsched.client.worker.recycling import Recycling
from raftsched.client.worker.watchdog import DEFAULT_STUCK_AFTER_S, Runner
from raftsched.common import system
from raftsched.model.errors import LeaseOver
from raftsched.v1 import dedup_pb2, worker_pb2
from tests.sim.actors.handler_calls import HandlerCalls
from tests.sim.actors.service_worker import FIRST_WORKER
from tests.sim.simulation import Simulation
from tests.sim.world.calls import CallResult
from tests.sim.world.loop import SimLoop
from tests.sim.world.network import Connection
from tests.sim.world.timeline import Violation

_CONNECT_POLL_S = 0.05


class _Call:
    """The part of a gRPC stream that the SDK uses. `address` is "WORKER:NODE", with the parties' numbers."""

    def __init__(self, simulation: Simulation, address: str) -> None:
        self._worker, node = map(int, address.split(":"))
        self._node, self._network = simulation.nodes[node - 1], simulation.network
        self._connection: Connection | None = None
        # None ends the stream.
        self._arrived: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._is_cancelled = False

    async def wait_for_connection(self) -> None:
        """Waits for a frozen node, whose kernel accepts the connection."""
        while not (self._node.is_responsive and self._network.can_reach(self._worker, self._node.number)):  # noqa: ASYNC110
            await asyncio.sleep(_CONNECT_POLL_S)
        self._connection = self._network.open(self._worker, self._node.number)
        self._connection.listen(self._worker, self._arrived.put_nowait, lambda: self._arrived.put_nowait(None))
        self._node.take_stream(self._connection, "")

    async def read(self) -> object:
        data = await self._arrived.get()
        if self._is_cancelled:
            raise asyncio.CancelledError
        return grpc.aio.EOF if data is None else worker_pb2.ServerMessage.FromString(data)

    async def write(self, data: bytes | None) -> None:
        assert self._connection is not None
        self._connection.send(self._worker, data)

    async def done_writing(self) -> None:
        await self.write(None)

    def cancel(self) -> None:
        self._is_cancelled = True
        self._arrived.put_nowait(None)
        if self._connection is not None:
            self._connection.shut(self._worker)


class _HandlerCalls:
    """The client of a worker's handlers. It can only claim keys and starts, and makes one attempt for each call."""

    def __init__(self, simulation: Simulation, rng: random.Random, addresses: Sequence[str], *_access: None) -> None:
        self._calls = HandlerCalls(
            int(addresses[0].partition(":")[0]),
            nodes=simulation.nodes,
            timeline=simulation.timeline,
            network=simulation.network,
            rng=rng,
            ledger=simulation.ledger,
            cluster_ms=lambda: simulation.timeline.true_ms,
            guard=lambda: operator.call,
        )

    async def ask(self, call: Callable[[object], Awaitable[object]]) -> object:
        client = SimpleNamespace(_index=0, _keys=SimpleNamespace(call=self._claim))
        client._claim = partial(KeyCalls._claim, cast("KeyCalls", client))
        return await call(client)

    async def _claim(self, _method: object, request: dedup_pb2.ClaimRequest) -> object:
        answer: asyncio.Future[CallResult] = asyncio.get_running_loop().create_future()
        self._calls.call("claim", request, lambda found: None if answer.done() else answer.set_result(found))
        if (found := await answer).response is not None:
            return found.response
        if isinstance(found.error, LeaseOver):
            raise errors.LeaseOver(str(found.error))
        await asyncio.sleep(_CONNECT_POLL_S)
        raise errors.Unavailable("the call has failed")

    async def close(self) -> None:
        """Does nothing, because each call has its own connection."""


class SdkWorker:
    """One worker process. Pausing its `loop` makes it vanish without closing its connections.

    With `run_grace_ms`, its handlers must claim their own starts, and they continue when the session lapses.
    """

    def __init__(self, simulation: Simulation, number: int, worker: Worker, run_grace_ms: int) -> None:
        self.number, self.loop = number, SimLoop(simulation.timeline)
        self._run_grace_ms = run_grace_ms
        self._is_killed = False
        # The grace in seconds, once the worker is to drain.
        self._stop: asyncio.Future[float] = self.loop.create_future()
        addresses = [f"{number}:{node.number}" for node in simulation.nodes]
        self._serving = self.loop.create_task(self._serve(addresses, worker))

    async def _serve(self, addresses: Sequence[str], worker: Worker) -> None:
        serving = link.Link(
            addresses,
            name=worker.name,
            queues=worker.queues,
            handlers=worker._handlers,
            concurrency=worker.concurrency,
            processes=1,
            prefetch_limit=worker.prefetch_limit,
            recycling=Recycling(),
            stuck_after_s=DEFAULT_STUCK_AFTER_S,
            credentials=None,
            stop_on_lapse=not self._run_grace_ms,
        )
        serving.run_grace_ms = self._run_grace_ms
        serving.start()
        try:
            await asyncio.wait((serving.failed, self._stop), return_when=asyncio.FIRST_COMPLETED)
            if serving.failed.done():
                raise serving.failed.result()
            await serving.drain(asyncio.sleep(self._stop.result()))
        finally:
            await serving.close()

    def drain(self, grace_s: float) -> None:
        self._stop.set_result(grace_s)

    def kill(self) -> None:
        self._is_killed = True
        self.loop.kill()

    def check(self) -> None:
        has_failed = self._serving.done() and (not self._stop.done() or self._serving.exception())
        if not self._is_killed and (has_failed or self.loop.errors):
            raise Violation(f"a worker has failed: {self.loop.errors or self._serving.exception()!r}")


Handlers = Mapping[str, Callable[..., Awaitable[None]]]
StartWorker = Callable[[int, Sequence[str], Handlers], SdkWorker]


@contextmanager
def sdk_workers(simulation: Simulation, *, run_grace_ms: int = 0) -> Iterator[StartWorker]:
    """Yields a function that starts a worker, given its slots, queues and handlers. Ends the workers afterwards."""
    started: list[SdkWorker] = []

    def start(slots: int, queues: Sequence[str], handlers: Handlers) -> SdkWorker:
        worker = Worker(["simulated:1"], name=f"w{len(started)}", queues=queues, concurrency=slots)
        for name, function in handlers.items():
            worker.handler(name)(function)
        started.append(SdkWorker(simulation, FIRST_WORKER + len(started), worker, run_grace_ms))
        return started[-1]

    with ExitStack() as stack:
        for module, name, replacement in _replacements(simulation):
            stack.enter_context(mock.patch.object(module, name, replacement))
        try:
            yield start
            for one in started:
                one.check()
        finally:
            for one in started:
                one.loop.kill()


def _replacements(simulation: Simulation) -> Iterator[tuple[object, str, object]]:
    timeline, rng, serials = simulation.timeline, random.Random(f"{simulation.seed} sdk"), itertools.count()
    clock = SimpleNamespace(
        monotonic=lambda: timeline.now_s,
        time=lambda: timeline.true_ms / 1000,
        time_ns=lambda: timeline.true_ms * 1_000_000,
    )

    class NumberedRunner(Runner):
        """The pool keeps its runners in a set, whose order must not depend on their addresses."""

        def __init__(self) -> None:
            super().__init__()
            self._serial = next(serials)

        def __hash__(self) -> int:
            return self._serial

    def open_channel(address: str, _credentials: None) -> object:
        def connect(*_arguments: object, **_options: object) -> _Call:
            return _Call(simulation, address)

        return nullcontext(SimpleNamespace(stream_stream=lambda *_arguments, **_options: connect))

    for name, module in list(sys.modules.items()):
        if name.startswith("raftsched.client.worker."):
            for attribute, real, fake in (("time", time, clock), ("chance", chance, rng)):
                if getattr(module, attribute, None) is real:
                    yield module, attribute, fake
    yield link, "CreditPolicy", partial(link.CreditPolicy, clock=clock.monotonic)
    yield link, "HandlerCalls", partial(_HandlerCalls, simulation, rng)
    yield link, "LoopWatch", lambda *_arguments, **_options: None
    yield runners, "Runner", NumberedRunner
    yield streams, "open_channel", open_channel
    yield system, "total_suspended_s", lambda: 0.0
