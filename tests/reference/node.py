"""One node without ports, threads or Raft, on a clock that the test controls.

The services, the state machine and the background loops are the real code. The real SDK and command line reach the node
through `reachable`.
"""

import asyncio
import shlex
import shutil
from collections.abc import Callable, Coroutine, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NoReturn
from unittest import mock

import grpc
from click.testing import CliRunner

from raftsched.api.calls.interceptor import CallInterceptor
from raftsched.api.core_gate import CoreGate
from raftsched.api.http.calls import CallContext, LocalCalls, Metadata
from raftsched.api.server import _public_services
from raftsched.cli.main import main
from raftsched.client import SyncClient, sync
from raftsched.client.transport import channels
from raftsched.dispatch import bulk_loop, fire_ahead, fire_loop, tick_loop
from raftsched.dispatch.pacing import Pacing
from raftsched.internal.v1 import command_pb2
from raftsched.model import circuit_settings
from raftsched.model.limits import DAY_MS
from raftsched.node.alerts.settings import AlertSettings
from raftsched.raft.background import InlineBackground
from raftsched.state.commands import bulk
from raftsched.state.results import Reclaimed, Result, SessionOpened
from raftsched.state.rules.dependencies import instances, work_queue
from raftsched.state.rules.jobs import bulk_actions
from raftsched.state.scheduler import lanes
from raftsched.store import keys
from raftsched.store.jobs import head_log
from tests.sim.faults import tiny_head_log
from tests.sim.faults.streaks import changed_settings
from tests.snapshots import write_snapshot
from tests.unit.api.support import LocalCore

ADDRESS = "in-process:1"
WORKERS = 3
# The grace in every Tick. It applies to workers only, so the model expects all other deadlines on time.
GRACE_MS = 60_000
# A queue with this many ready executions is full, and further due jobs stay unfired.
READY_ENOUGH = 4
# Scaled-down backlog thresholds in their production proportions, so that a few jobs behave like thousands.
SMALL_BACKLOGS = (
    (fire_loop, "READY_ENOUGH", READY_ENOUGH),
    (fire_loop, "READY_ENOUGH_SHARED", 4 * READY_ENOUGH),
    (fire_loop, "FIRE_LIMIT", 1),
    (fire_loop, "BURST_FIRE_LIMIT", 2),
    (fire_loop, "BEHIND_MS", 0),
    (lanes, "FULL", 3 * READY_ENOUGH),
    (fire_ahead, "FULL", 3 * READY_ENOUGH),
    (fire_ahead, "CHUNK_ROWS", 2),
)
SMALL_SLICES = (
    (bulk, "SLICE_ITEMS", 1),
    (bulk_loop, "SLICE_ITEMS", 1),
    (work_queue, "MAX_UNITS", 6),
    (instances, "INSTANCES_AT_ONCE", 1),
)
# This node has no leader that would send other numbers.
SHORT_STREAKS = ((circuit_settings, "INITIAL", changed_settings(handler_streak=3, breaker_jobs=2)),)
TINY_HEAD_LOG = tuple((head_log, *constant) for constant in tiny_head_log.CONSTANTS.items())
_MOST_ROUNDS = 5_000


class Node(LocalCore):
    """A node whose calls return only after dependency work and bulk actions finish.

    Due jobs fire when they are created, or else in `run_until_idle`.
    """

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.path = path
        self._monotonic_s = 0.0
        self._bulk = bulk_loop.BulkLoop(
            self.machine,
            self._propose,
            self,
            refusal_of_work=lambda: None,
            store=self.store,
            background=InlineBackground(),
        )
        self._fire = fire_loop.FireLoop(
            node_id=1,
            machine=self.machine,
            submit=self._propose,
            clock=self,
            pacing=Pacing(),
            served_queues=self.machine.served_queues,
        )
        self._ticks = tick_loop.TickLoop(machine=self.machine, submit=self._propose, clock=self, on_result=lambda: None)
        gate = CoreGate(self)
        services = _public_services(gate, self.wall_ms, AlertSettings(), hub=None)
        self.calls = LocalCalls(SimpleNamespace(interceptor=CallInterceptor(gate), services=services))

    def open(self) -> list[int]:
        """Takes all shards, and returns the sessions of the workers."""
        self.apply(command_pb2.Command(assign_shards=command_pb2.AssignShards(owners=[1] * keys.SHARDS)))
        opened = command_pb2.OpenSession(worker="worker", queues=["default"], ttl_ms=DAY_MS)
        return [self.apply_as(SessionOpened, command_pb2.Command(open_session=opened)).session for _ in range(WORKERS)]

    def apply(self, command: command_pb2.Command) -> Result:
        fire_loop.let_create_fire(command)
        return super().apply(command)

    def wall_ms(self) -> int:
        return self.now_ms

    def monotonic(self) -> float:
        return self._monotonic_s

    async def _notify_waiters(self) -> None:
        self._run_loops(self._tick, self._step_bulk)
        await super()._notify_waiters()

    def run_until_idle(self) -> None:
        """Runs all background loops until none has work left."""
        self._apply_tick()
        self._run_loops(self._tick, self._step_bulk, self._step_tick_tables, self._step_fire)
        self.machine.commit()

    def reclaim(self) -> None:
        """Makes one whole pass of retention."""
        command = command_pb2.Command(reclaim=command_pb2.Reclaim(limit=1_000, age_ms=30 * DAY_MS))
        while not self.apply_as(Reclaimed, command).done:
            pass

    def _run_loops(self, *loops: Callable[[], bool]) -> None:
        for _ in range(_MOST_ROUNDS):
            self._monotonic_s += 1.0
            if not any(step() for step in loops):
                return
        raise AssertionError("the background loops never become idle")

    def _tick(self) -> bool:
        deadline_ms = self.machine.next_deadline_ms(GRACE_MS)
        if deadline_ms is None or deadline_ms > self.now_ms:
            return False
        self._apply_tick()
        return True

    def _apply_tick(self) -> None:
        """Expires the deadlines of one instant in one entry, before any downstream is notified."""
        self.apply(command_pb2.Command(tick=command_pb2.Tick(limit=1_000, grace_ms=GRACE_MS)))

    def _step_bulk(self) -> bool:
        index = self.machine.applied_index
        # A search in payloads reads the latest commit.
        if bulk_actions.running(self.machine.view()):
            self.machine.commit()
        self._bulk.poll(self._monotonic_s)
        return self.machine.applied_index > index

    def _step_tick_tables(self) -> bool:
        index = self.machine.applied_index
        self._ticks.poll()
        return self.machine.applied_index > index

    def _step_fire(self) -> bool:
        index = self.machine.applied_index
        # The clock stands still within a step, so a wait for further retries would never end.
        self._fire._retry_wait_ms = range(0)
        return self._fire.poll() == 0.0 or self.machine.applied_index > index

    def _propose(self, command: command_pb2.Command, _ops: int, on_result: Callable[[Result], None], **_: Any) -> None:
        on_result(self.apply(command))

    @contextmanager
    def copy(self) -> Iterator["Node"]:
        """Yields a node with the same state, for commands whose effects are discarded."""
        path = self.path / "copy"
        (path / "state").mkdir(parents=True)
        write_snapshot(self.machine, path / "state" / "data.mdb")
        other = Node(path)
        other.now_ms, other._requests = self.now_ms, self._requests
        try:
            yield other
        finally:
            other.machine.close()
            shutil.rmtree(path)


class _Context(CallContext):
    async def abort(self, code: grpc.StatusCode, details: str, trailing_metadata: Metadata) -> NoReturn:
        raise grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailing_metadata), details)


class _Channel:
    """A fake gRPC channel that passes unary calls to a node's interceptor."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def unary_unary(self, path: str, **_: Any) -> Callable[..., Any]:
        return partial(self._call, path)

    unary_stream = unary_unary

    async def _call(self, path: str, request: Any, *, metadata: Metadata, **_: Any) -> Any:
        _, service, name = path.split("/")
        method = SimpleNamespace(containing_service=SimpleNamespace(full_name=service), name=name)
        return await self._node.calls.call(method, request, _Context("test", metadata, ""))

    async def close(self, _grace_s: float | None) -> None:
        """Does nothing, since no connection is open."""


class _Loop(asyncio.SelectorEventLoop):
    """Replaces the SDK's event loop thread and the services' thread pool."""

    def run_in_executor(self, _executor: Any, func: Callable[..., Any], *args: Any) -> Any:
        async def run() -> Any:
            return func(*args)

        return run()

    def submit(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        return SimpleNamespace(result=lambda *_: self.run_until_complete(coroutine))


class Wire:
    """Routes every client of this process to `node`."""

    def __init__(self, node: Node) -> None:
        self.node = node

    def client(self, namespace: str) -> SyncClient:
        # The timeout runs on the wall clock, so it must outlast a busy machine's stalls.
        return SyncClient([ADDRESS], namespace, timeout_s=60.0, caller="test")

    def run(self, line: str) -> tuple[int, str]:
        """Runs a command line, given without the program's name. Returns the exit code and the output."""
        with mock.patch("time.time_ns", return_value=self.node.now_ms * 1_000_000):
            result = CliRunner().invoke(main, ["--node", ADDRESS, *shlex.split(line)], "y\n", catch_exceptions=False)
        return result.exit_code, result.output


@contextmanager
def reachable(path: Path, constants: tuple[tuple[Any, str, object], ...]) -> Iterator[Wire]:
    """Starts a node in the directory. `constants` lists the (module, name, value) to patch while it runs."""
    with ExitStack() as stack:
        loop = _Loop()
        stack.callback(loop.close)
        idle = dict.fromkeys(("close", "run_if_responsive"), lambda *_: None)
        thread = SimpleNamespace(is_inherited=False, submit=loop.submit, **idle)
        local = (sync, "LoopThread", lambda: thread), (channels, "open_channel", lambda *_: _Channel(wire.node))
        # The fake channel has no streams, so creates are unary calls.
        for module, name, value in (*constants, *local, (channels, "_MAX_EXCHANGES", 0)):
            stack.enter_context(mock.patch.object(module, name, value))
        wire = Wire(Node(path))
        stack.callback(wire.node.machine.close)
        yield wire
