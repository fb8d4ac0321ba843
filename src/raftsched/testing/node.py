"""The single node behind LocalCluster: the real core and gRPC services on one event loop, with a frozen clock.

The core is the part of a node that runs Raft and the state machine. It normally has its own thread. Here it runs on the
event loop, and the node opens no port.
"""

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
from raftsched.dispatch.worker_stream import WorkerStream
from raftsched.model.limits import DAY_MS
from raftsched.model.retention import RetentionSettings
from raftsched.node.config import NodeConfig
from raftsched.node.core import Core, LoopCallbacks
from raftsched.node.engine import LONGEST_WAIT_S, Engine
from raftsched.node.environment import EngineEnvironment
from raftsched.raft.background import InlineBackground
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import PeerTransport
from raftsched.raft.tcp_peers import TcpPeers
from raftsched.store import keys
from raftsched.store.environment import Store
from raftsched.v1 import cluster_pb2, worker_pb2_grpc

# Every member needs an address, but nothing listens on this one.
ADDRESS = "in-process:1"
_MAP_BYTES = 1 << 34
_ITERATION_S = 0.001


@dataclass(slots=True)
class _Clock:
    """A fake clock. Only the test sets the wall time.

    The monotonic time also advances whenever the engine waits for a timer.
    """

    now_ms: int
    monotonic_s: float = 0.0

    def wall_ms(self) -> int:
        return self.now_ms

    def monotonic(self) -> float:
        return self.monotonic_s


class _NoPeers(PeerTransport):
    """A Raft transport without peers."""

    def __init__(self, wake: Callable[[], None]) -> None:
        super().__init__()
        self.wake = wake


class _ThrowawayEngine(Engine):
    """An engine that never syncs to disk, because its data is deleted after the test."""

    _store_type = staticmethod(partial(Store, map_size=_MAP_BYTES, durable=False))
    _log_type = staticmethod(partial(RaftLog, map_size=_MAP_BYTES, durable=False))

    def _report_freeze(self, gap_s: float) -> None:
        """Does nothing, because the gap is the test's own move of the clock."""


class _PolledCore(Core):
    """A core without its own thread. Its iterations run on the event loop, until nothing is left to do."""

    def __init__(self, config: NodeConfig, clock: _Clock, loop_side: LoopCallbacks) -> None:
        peers = _NoPeers(self._wake)
        super().__init__(config, cast("TcpPeers", peers), asyncio.get_running_loop(), loop_side)
        self._clock = clock
        # The error that has stopped the core. The event loop only logs an error of a wake-up.
        self.failure: Exception | None = None
        # True while iterations are scheduled or running.
        self.is_busy = False
        # A wake-up normally calls `quiesce`, which also does the work that the engine has deferred by a timer. This
        # flag is true while a WorkerSession (worker_session.py) exchanges messages with the node. A wake-up then does
        # only the work that is due, and the session calls `quiesce` itself when it needs the rest.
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
        # A core regularly saves a copy of its status, to serve if its thread hangs. This core has no thread, so that is
        # disabled.
        self._view_s = math.inf

    def quiesce(self) -> None:
        """Does all work that is due at the current wall time, including work that the engine has deferred by a timer.

        It advances the monotonic clock, so that those timers expire, until no more entries are applied.
        """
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
        """Runs iterations until the engine asks to wait."""
        if self.failure is not None:
            raise self.failure
        self._wait_s = 0.0
        while not self._stopping and (self._wait_s <= 0 or not self._inbox.empty()):
            self._clock.monotonic_s += _ITERATION_S
            try:
                self._iterate()
            except Exception as error:
                self.failure = error
                raise

    def post_for_round(self, call: Callable[[], None], *, is_heartbeat: bool) -> None:  # noqa: ARG002
        """Always wakes the core, because no timer would."""
        self.post(call)

    def _on_wakeup(self) -> None:
        if self.skips_deferred_work:
            self.do_due_work()
            self.is_busy = False
        else:
            self.quiesce()

    def _wake(self) -> None:
        if not self.is_busy:
            self.is_busy = True
            # The call runs with empty context variables. Otherwise, if a handler's API call caused the wake-up, the
            # node's log lines would be captured as that handler's output.
            self._loop.call_soon(self._on_wakeup, context=contextvars.Context())

    def _flush_to_loop(self) -> None:
        calls, self._to_loop = self._to_loop, []
        for call in calls:
            call()


class LocalNode:
    """A one-node cluster that is created, used and closed on one event loop.

    It is the leader as soon as it is created.
    """

    def __init__(self, directory: Path, now_ms: int, retention: RetentionSettings | None = None) -> None:
        config = NodeConfig(
            node_id=1,
            data_dir=directory,
            listen=ADDRESS,
            peers={1: ADDRESS},
            verify_every_ms=0,
            retention=retention or RetentionSettings(),
        )
        self.loop = asyncio.get_running_loop()
        self._clock = _Clock(now_ms)
        self.core: _PolledCore = _PolledCore(config, self._clock, self)
        self._settings = worker_settings(config)
        api = Api(self.core, (), self.core.wall_ms, config.alerts, config.auth, hub=self.core.hub)
        api.guard.start()
        self.handlers = LocalHandlers(api.interceptor)
        for service in api.services:
            self.handlers.add(service.add_to)
        workers = WorkerService(self.core, self.core.hub, self._settings)
        self.handlers.add(partial(worker_pb2_grpc.add_WorkerServiceServicer_to_server, workers))
        while self.core.health != cluster_pb2.NODE_HEALTH_SERVING:
            self.core.quiesce()

    @property
    def now_ms(self) -> int:
        """The wall time. Any thread may read it."""
        return self._clock.now_ms

    def move_to(self, time_ms: int) -> None:
        """Sets the clock forward in one step, and fires all that is due then. Call `core.quiesce` afterwards."""
        self._clock.monotonic_s += (time_ms - self._clock.now_ms) / 1000
        self._clock.now_ms = time_ms
        self.core.do_due_work()

    def next_event_ms(self) -> int:
        """Returns the next time at which something fires or expires.

        It is at most a day ahead. The leader extends each cron schedule's tick table as time passes, and a longer step
        could pass the table's end.
        """
        machine = self.core.machine
        times_ms = (machine.next_due_ms(range(keys.SHARDS)), machine.next_deadline_ms(), self.now_ms + DAY_MS)
        return min(time_ms for time_ms in times_ms if time_ms is not None and time_ms > self.now_ms)

    def open_stream(self) -> WorkerStream:
        """Returns the node's side of a new worker stream."""
        return WorkerStream(self.core, self.core.hub, self._settings)

    # The core calls the methods below.

    def health_changed(self) -> None:
        """Does nothing, because nothing monitors this node's health."""

    def core_stopped(self, error: BaseException | None) -> None:
        """Does nothing, because only a core with its own thread stops by itself."""
