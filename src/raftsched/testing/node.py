"""A cluster of one node without a port: the real core and services on one event loop, by a clock that stands still."""

import asyncio
import contextvars
import math
import random
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import cast

from raftsched.api.calls.local_handlers import LocalHandlers
from raftsched.api.executions.worker_service import WorkerService, worker_settings
from raftsched.api.server import Api
from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.dispatch.worker_stream import WorkerStream
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.limits import DAY_MS
from raftsched.node.config import NodeConfig
from raftsched.node.core import Core, LoopCallbacks
from raftsched.node.engine import LONGEST_WAIT_S, Engine
from raftsched.node.environment import EngineEnvironment
from raftsched.raft.background import InlineBackground
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import PeerTransport
from raftsched.raft.tcp_peers import TcpPeers
from raftsched.state.results import LeaseEnded
from raftsched.store import keys
from raftsched.store.environment import Store
from raftsched.v1 import cluster_pb2, worker_pb2_grpc

# Nothing listens there: a member needs an address.
ADDRESS = "in-process:1"
_MAP_BYTES = 1 << 34
_ROUND_S = 0.001


@dataclass(slots=True)
class _Clock:
    """The time of day is the test's. The monotonic time also passes whenever the engine waits for a timer."""

    now_ms: int
    monotonic_s: float = 0.0

    def wall_ms(self) -> int:
        return self.now_ms

    def monotonic(self) -> float:
        return self.monotonic_s


class _NoPeers(PeerTransport):
    """The core's network, with nobody on it."""

    def __init__(self, wake: Callable[[], None]) -> None:
        super().__init__()
        self.wake = wake

    def wait(self, _timeout_s: float) -> None:
        """Nothing can arrive."""


class _ThrowawayEngine(Engine):
    """Never waits for the disk: its data ends with the test."""

    _store_type = staticmethod(partial(Store, map_size=_MAP_BYTES, durable=False))
    _log_type = staticmethod(partial(RaftLog, map_size=_MAP_BYTES, durable=False))


class _SteppedCore(Core):
    """The core without a thread of its own: its rounds run on the event loop, until nothing is left to do."""

    def __init__(self, config: NodeConfig, clock: _Clock, loop_side: LoopCallbacks) -> None:
        peers = _NoPeers(self._wake)
        super().__init__(config, cast("TcpPeers", peers), asyncio.get_running_loop(), loop_side)
        self._clock = clock
        # Whether calls wait for the next rounds.
        self.is_busy = False
        # Set while only a shift's own messages come. The shift settles the core when it needs to.
        self.skips_deferred_work = False
        environment = EngineEnvironment(
            clock=clock,
            rng=random.Random(0),
            transport=peers,
            log_background=InlineBackground(),
            snapshot_background=InlineBackground(),
            listener=self,
        )
        self._take_engine(_ThrowawayEngine(config, environment))
        # The spare view serves only while a core's thread hangs.
        self._view_s = math.inf

    def quiesce(self) -> None:
        """Does all that is due at this time of day, also the work that the engine has put off for a moment."""
        self.is_busy = True
        self.do_due_work()
        applied_index = -1
        while applied_index != self.machine.applied_index:
            applied_index = self.machine.applied_index
            self._clock.monotonic_s += LONGEST_WAIT_S
            self.do_due_work()
        self.is_busy = False

    def close(self) -> None:
        self._stopping = True
        self._engine.close(commit=False)

    def do_due_work(self) -> None:
        """Runs rounds until the engine asks to wait."""
        self._wait_s = 0.0
        while not self._stopping and (self._wait_s <= 0 or not self._inbox.empty()):
            self._clock.monotonic_s += _ROUND_S
            self._round()

    def _on_wakeup(self) -> None:
        if self.skips_deferred_work:
            self.do_due_work()
            self.is_busy = False
        else:
            self.quiesce()

    def _wake(self) -> None:
        if not self.is_busy:
            self.is_busy = True
            # The node's log lines are not the output of the handler that made the call.
            self._loop.call_soon(self._on_wakeup, context=contextvars.Context())

    def _flush_to_loop(self) -> None:
        calls, self._to_loop = self._to_loop, []
        for call in calls:
            call()


class LocalNode:
    """Made, used and closed on one event loop. It leads and serves as soon as it is made."""

    def __init__(self, directory: Path, now_ms: int) -> None:
        config = NodeConfig(node_id=1, data_dir=directory, listen=ADDRESS, peers={1: ADDRESS}, verify_every_ms=0)
        self.loop = asyncio.get_running_loop()
        self._clock = _Clock(now_ms)
        self._hub: WorkerHub = WorkerHub(lambda relayed: self.core.relay_cancel(relayed))
        self.core: _SteppedCore = _SteppedCore(config, self._clock, self)
        self._settings = worker_settings(config)
        api = Api(self.core, (), self.core.wall_ms, config.alerts, config.auth)
        api.guard.start()
        self.handlers = LocalHandlers(api.interceptor)
        for service in api.services:
            self.handlers.add(service.add_to)
        workers = WorkerService(self.core, self._hub, self._settings)
        self.handlers.add(partial(worker_pb2_grpc.add_WorkerServiceServicer_to_server, workers))
        while self.core.health != cluster_pb2.NODE_HEALTH_SERVING or self.core.level < levels.HIGHEST:
            self.core.quiesce()

    @property
    def now_ms(self) -> int:
        """The time of day. Any thread."""
        return self._clock.now_ms

    def move_to(self, time_ms: int) -> None:
        """Sets the clock forward in one step, and fires all that is due then. The core must be settled afterwards."""
        self._clock.monotonic_s += (time_ms - self._clock.now_ms) / 1000
        self._clock.now_ms = time_ms
        self.core.do_due_work()

    def next_event_ms(self) -> int:
        """The next time at which something fires or expires. A day ahead at most, so that ticks are planned in time."""
        machine = self.core.machine
        times_ms = (machine.next_due_ms(range(keys.SHARDS)), machine.next_deadline_ms(), self.now_ms + DAY_MS)
        return min(time_ms for time_ms in times_ms if time_ms is not None and time_ms > self.now_ms)

    def open_stream(self) -> WorkerStream:
        """The node's side of a new worker's stream."""
        return WorkerStream(self.core, self._hub, self._settings)

    # Calls from the core.

    def lease_ended(self, ended: LeaseEnded) -> None:
        self._hub.lease_ended(ended)

    def session_ended(self, session: int, reason: str) -> None:
        self._hub.session_ended(session, reason)

    def cancel_relayed(self, relayed: command_pb2.RelayCancel) -> None:
        self._hub.cancel_relayed(relayed)

    async def ask_to_drop(self, session: int, execution: int, token: int, timeout_s: float) -> bool | None:
        return await self._hub.ask_to_drop(session, execution, token, timeout_s)

    def health_changed(self) -> None:
        """Nobody watches this node's health."""

    def core_stopped(self, error: BaseException | None) -> None:
        """Only a core with a thread of its own stops by itself."""
