"""One node with its real API, core and Raft log, on a single thread and a simulated clock.

Unlike the node of `raftsched.testing`, it sleeps and wakes by its own timers, as a real node does. So it begins the
same rounds and commits as a real node on a very fast machine. Nothing runs except inside `Node.run_until`.
"""

import asyncio
import random
import selectors
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NoReturn, cast
from unittest.mock import patch

import grpc

from bench.instructions.machine import MAP_BYTES, WorkNotDone, add_machine_parts
from bench.instructions.parts import Parts
from raftsched.api.calls.local_handlers import LocalHandlers
from raftsched.api.executions.worker_service import WorkerService, worker_settings
from raftsched.api.server import Api
from raftsched.node.config import NodeConfig
from raftsched.node.core import Core, LoopCallbacks
from raftsched.node.engine import Engine
from raftsched.node.environment import EngineEnvironment
from raftsched.raft.background import InlineBackground
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import PeerTransport
from raftsched.raft.replica import Replica
from raftsched.raft.tcp_peers import TcpPeers
from raftsched.store.environment import Store
from raftsched.v1 import cluster_pb2, worker_pb2_grpc

# Every member needs an address, but nothing listens on this one.
_ADDRESS = "in-process:1"
_START_MS = 1_800_000_000_000
# The simulated duration of one iteration of the event loop.
_ITERATION_S = 0.000_05
_PATIENCE_S = 30.0


class _Clock(selectors.SelectSelector):
    """The simulated clock. It is also the event loop's selector, so that a wait moves the time instead of sleeping."""

    def __init__(self) -> None:
        super().__init__()
        self.now_s = 0.0
        # Called when the loop has nothing to do. Returns the longest time that it may wait.
        self.on_idle: Callable[[], float] = lambda: 0.0

    def monotonic(self) -> float:
        return self.now_s

    def wall_ms(self) -> int:
        return _START_MS + int(self.now_s * 1_000)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        wait_s = 0.0 if timeout == 0 else min(timeout or _PATIENCE_S, self.on_idle())
        self.now_s += max(wait_s, _ITERATION_S)
        return []


class _Loop(asyncio.SelectorEventLoop):
    """An event loop on the simulated clock, which runs the work of other threads inline."""

    def __init__(self, clock: _Clock) -> None:
        super().__init__(clock)
        self._clock = clock

    def time(self) -> float:
        return self._clock.now_s

    def call_soon_threadsafe(self, *arguments: Any, **keywords: Any) -> asyncio.Handle:
        return self.call_soon(*arguments, **keywords)

    def run_in_executor(self, _executor: object, function: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:
        async def call() -> Any:
            return function(*arguments)

        return self.create_task(call())


class _Engine(Engine):
    """An engine whose files Valgrind can map. They are not flushed, since the kernel's work is not counted."""

    _store_type = staticmethod(partial(Store, map_size=MAP_BYTES, durable=False))
    _log_type = staticmethod(partial(RaftLog, map_size=MAP_BYTES, durable=False))


class _Core(Core):
    """A core whose iterations are callbacks of the event loop. `_next` is the one that is scheduled."""

    def __init__(self, config: NodeConfig, clock: _Clock, loop: _Loop) -> None:
        transport = PeerTransport()
        callbacks = SimpleNamespace(health_changed=lambda: None)
        super().__init__(config, cast("TcpPeers", transport), loop, cast("LoopCallbacks", callbacks))
        self._next = loop.call_soon(self._run_once)
        environment = EngineEnvironment(
            clock=clock,
            rng=random.Random(0),
            transport=transport,
            log_background=InlineBackground(),
            snapshot_background=InlineBackground(),
            listener=self,
        )
        self._take_engine(_Engine(config, environment))

    def close(self) -> None:
        self._engine.close(commit=False)

    def _wake(self) -> None:
        if isinstance(self._next, asyncio.TimerHandle):
            self._next.cancel()
            self._next = self._loop.call_soon(self._run_once)

    def _run_once(self) -> None:
        self._iterate()
        self._next = self._loop.call_later(self._wait_s if self._inbox.empty() else 0.0, self._run_once)


class Stream:
    """A bidirectional stream of serialized messages. It is also the context that its service gets from gRPC."""

    def __init__(self) -> None:
        self.requests: asyncio.Queue[bytes] = asyncio.Queue()
        self.responses: deque[bytes] = deque()

    async def serve(self, handlers: LocalHandlers, method: str) -> None:
        self._handler: Any = await handlers.find(method, ())
        await self._handler.stream_stream(None, self)

    async def read(self) -> Any:
        return self._handler.request_deserializer(await self.requests.get())

    async def write(self, message: object) -> None:
        self.responses.append(self._handler.response_serializer(message))

    async def abort(self, code: grpc.StatusCode, details: str, _trailing_metadata: object = ()) -> NoReturn:
        raise WorkNotDone(f"the node ended a stream with {code.name}: {details}")

    async def send_initial_metadata(self, _metadata: object) -> None:
        """Does nothing, because no client reads initial metadata."""

    def time_remaining(self) -> float | None:
        return None

    def invocation_metadata(self) -> Sequence[tuple[str, str]]:
        return ()

    def peer(self) -> str:
        return "in-process"

    def auth_context(self) -> dict[str, Iterable[bytes]]:
        return {}


class Node:
    """A one-node cluster that serves as soon as it is created. It is closed with `parts`."""

    def __init__(self, directory: Path, parts: Parts) -> None:
        _add_parts(parts)
        self.clock = _Clock()
        _replace_monotonic(self.clock, parts)
        self._loop = _Loop(self.clock)
        # The errors of the loop's callbacks, and the tasks of the streams, which never end by themselves.
        self._errors: list[BaseException] = []
        self._streams: list[asyncio.Task[None]] = []
        self._loop.set_exception_handler(lambda _loop, found: self._errors.append(found["exception"]))
        self._loop.run_until_complete(self._start(directory))
        parts.callback(self._close)
        self.run_until(lambda: self.core.health == cluster_pb2.NODE_HEALTH_SERVING, "the node serves")

    async def _start(self, directory: Path) -> None:
        config = NodeConfig(node_id=1, data_dir=directory, listen=_ADDRESS, peers={1: _ADDRESS}, verify_every_ms=0)
        self.core: _Core = _Core(config, self.clock, self._loop)
        hub = self.core.hub
        api = Api(self.core, (), self.core.wall_ms, config.alerts, config.auth, hub=hub)
        api.guard.start()
        self._handlers = LocalHandlers(api.interceptor)
        for service in api.services:
            self._handlers.add(service.add_to)
        workers = WorkerService(self.core, hub, worker_settings(config))
        self._handlers.add(partial(worker_pb2_grpc.add_WorkerServiceServicer_to_server, workers))

    def open_stream(self, method: str) -> Stream:
        stream = Stream()
        self._streams.append(self._loop.create_task(stream.serve(self._handlers, method)))
        return stream

    def run_until(self, condition: Callable[[], object], what: str, *, wake_s: float = 0.0) -> None:
        """Runs the node until it is idle and `condition` holds. Raises WorkNotDone, or an error of the node."""
        deadline_s = self.clock.now_s + _PATIENCE_S

        def on_idle() -> float:
            if self._errors or condition() or self.clock.now_s >= deadline_s:
                self._loop.stop()
                return 0.0
            return (wake_s or deadline_s) - self.clock.now_s

        self.clock.on_idle = on_idle
        self._loop.run_forever()
        if self._errors:
            raise self._errors[0]
        if not condition():
            ended = next((task.exception() for task in self._streams if task.done()), None)
            raise WorkNotDone(f"waited in vain until {what}") from ended

    def sleep_until(self, time_s: float) -> None:
        self.run_until(lambda: self.clock.now_s >= time_s, "the time has come", wake_s=time_s)

    def _close(self) -> None:
        self.clock.on_idle = lambda: _PATIENCE_S
        tasks = asyncio.all_tasks(self._loop)
        for task in tasks:
            task.cancel()
        if tasks:
            self._loop.run_until_complete(asyncio.wait(tasks))
        self.core.close()
        self._loop.close()


def _add_parts(parts: Parts) -> None:
    add_machine_parts(parts)
    # Every callback of the event loop runs in this method. So neither the loop nor the clients around it are counted.
    parts.add("API", asyncio.Handle, "_run")
    parts.add("dispatch", _Core, "_run_once")
    parts.add("dispatch", Engine, "_on_effects")
    parts.add("Raft", Replica, "tick")
    parts.add("log", RaftLog, "append")
    parts.add("log", RaftLog, "flush")


def _replace_monotonic(clock: _Clock, parts: Parts) -> None:
    """Gives the simulated clock to the modules that read the real one, for deadlines and histograms."""
    simulated = SimpleNamespace(**vars(time) | {"monotonic": clock.monotonic})
    for name, module in list(sys.modules.items()):
        if name.startswith("raftsched."):
            if vars(module).get("time") is time:
                parts.enter_context(patch.object(module, "time", simulated))
            if vars(module).get("monotonic") is time.monotonic:
                parts.enter_context(patch.object(module, "monotonic", clock.monotonic))
