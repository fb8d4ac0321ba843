"""The core thread: runs a node's engine, and is its door to the event loop.

Work reaches the thread through one queue and leaves it through one: calls posted to the inbox, and calls collected
for the event loop, handed over once per round.
"""

import asyncio
import logging
import queue
import random
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import replace
from functools import partial
from typing import Protocol, TypeVar

from raftsched.dispatch.cluster_view import ClusterView
from raftsched.dispatch.lease_loop import LeaseLoop
from raftsched.dispatch.pending import OnResult
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import NodeNotReady, NoQuorum, RaftschedError, TooManyRequests
from raftsched.model.meters import DISK_BOUNDS_S, Series
from raftsched.node.clock import SystemClock
from raftsched.node.clock_keeper import time_for_requests_ms
from raftsched.node.config import NodeConfig
from raftsched.node.credentials.files import CredentialStatus
from raftsched.node.disk_watch import measure_disk
from raftsched.node.engine import LONGEST_WAIT_S, Engine
from raftsched.node.outside import Outside
from raftsched.node.readiness import HANGS_AFTER_S
from raftsched.node.vitals import Vitals, vitals_of
from raftsched.raft.background import ThreadBackground
from raftsched.raft.tcp_peers import TcpPeers
from raftsched.state.machine import Machine
from raftsched.state.results import LeaseEnded, Rejected, Result
from raftsched.store.environment import Store, View
from raftsched.v1 import cluster_pb2

logger = logging.getLogger(__name__)

# Calls taken from the inbox before the engine gets its turn.
CALLS_PER_ROUND = 256
# The fraction of one processor that reading the whole state and log may take.
VERIFY_SHARE = 0.25
# The view that stands in for a hanging core thread's is renewed this often.
VIEW_EVERY_S = 1.0
# A caller who waits for the status or the vitals looks this often whether the core thread hangs.
HANG_LOOK_EVERY_S = 0.25
T = TypeVar("T")
OnChanged = Callable[[RaftschedError | None], None]


class LoopSide(Protocol):
    """The core thread's calls to the event loop; every call runs there."""

    def lease_ended(self, ended: LeaseEnded) -> None: ...

    def session_ended(self, session: int, reason: str) -> None: ...

    def cancel_relayed(self, relayed: command_pb2.RelayCancel) -> None: ...

    def health_changed(self) -> None: ...

    async def ask_to_drop(self, session: int, execution: int, token: int, timeout_s: float) -> bool | None: ...

    def core_stopped(self, error: BaseException | None) -> None: ...


class Core:
    """Made on the event loop; `start` runs the thread, `stop` ends it. `call_on_loop`, `lease_ended`, `session_ended`
    belong to the core thread, the rest to the loop."""

    def __init__(
        self,
        config: NodeConfig,
        peers: TcpPeers,
        loop: asyncio.AbstractEventLoop,
        loop_side: LoopSide,
        credential_status: Callable[[], CredentialStatus] = CredentialStatus,
    ) -> None:
        self._credential_status = credential_status
        self._config = config
        self._peers = peers
        self._loop = loop
        self._loop_side = loop_side
        # The posters bound this queue: calls under way, streams' unanswered messages, peers' unread bytes.
        self._inbox: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self._to_loop: list[Callable[[], None]] = []
        self._wait_s = 0.0
        # A leader must not wait for its disk: the others would miss its heartbeats. A follower's answer has to anyway.
        self._leads = True
        self._stopping = False
        self._log_flushes = Series(DISK_BOUNDS_S)
        # Called on the loop when this node begins to lead, and when the outbox of alerts changes while it leads.
        self.on_outbox: Callable[[], None] | None = None
        self._outbox_version: int | None = None
        self._commit_waiters: list[tuple[int, asyncio.Future[None]]] = []
        self._thread = threading.Thread(target=self._run, name="raftsched-core", daemon=True)
        self._opened: Future[None] = Future()

    # --- called on the event loop -------------------------------------------------------------------------------

    async def start(self) -> None:
        """Opens log and state and joins the cluster. Raises the opening's errors, such as StoreCorrupt."""
        self._thread.start()
        await asyncio.wrap_future(self._opened)

    async def stop(self) -> None:
        """Ends the thread: commits, closes; remaining callers get OutcomeUnknown."""
        self.post(self._stop)
        await asyncio.to_thread(self._thread.join)

    @property
    def store(self) -> Store:
        return self._engine.store

    @property
    def machine(self) -> Machine:
        return self._engine.machine

    @property
    def level(self) -> int:
        return self.machine.level

    @property
    def lease_loop(self) -> LeaseLoop:
        return self._engine.lease_loop

    def wall_ms(self) -> int:
        """The time of day by the cluster's clocks, never behind the replicated one. Raises ClockUnsure."""
        return time_for_requests_ms(self._engine.clock, self._engine.machine)

    def post(self, call: Callable[[], None]) -> None:
        """Runs `call` on the core thread, after all posted before. Any thread."""
        self._inbox.put(call)
        self._peers.wake()

    def submit_nowait(
        self, command: command_pb2.Command, ops: int, on_result: OnResult, timeout_s: float = 5.0
    ) -> None:
        """Proposes `command`; `on_result` is called on the loop with its result."""

        def hand_over(result: Result) -> None:
            self.call_on_loop(partial(on_result, result))

        self.post(lambda: self._engine.submit_for_caller(command, ops, hand_over, timeout_s=timeout_s))

    async def submit(
        self,
        command: command_pb2.Command,
        ops: int = 1,
        timeout_s: float = 10.0,
        look: Callable[[View, Result], None] | None = None,
    ) -> Result:
        """See api.ports.Core. Errors come back as Rejected; an exception from `look` stops the node."""
        future: asyncio.Future[Result] = self._loop.create_future()

        def answer(result: Result) -> None:
            if look is not None and not isinstance(result, Rejected):
                look(self.machine.view(), result)
            self.call_on_loop(partial(_resolve, future, result))

        self.post(lambda: self._engine.submit_for_caller(command, ops, answer, timeout_s=timeout_s))
        return await future

    async def submit_many(
        self, commands: Sequence[command_pb2.Command], timeout_s: float, look: Callable[[View, Result], T]
    ) -> Sequence[tuple[Result, T | None]]:
        """See api.ports.Core."""
        if not commands:
            return []
        future: asyncio.Future[list[tuple[Result, T | None]]] = self._loop.create_future()
        answers: dict[int, tuple[Result, T | None]] = {}

        def answer(number: int, result: Result) -> None:
            found = None if isinstance(result, Rejected) else look(self.machine.view(), result)
            answers[number] = result, found
            if len(answers) == len(commands):
                self.call_on_loop(partial(_resolve, future, [answers[position] for position in range(len(commands))]))

        def propose() -> None:
            for number, command in enumerate(commands):
                self._engine.submit_for_caller(command, 1, partial(answer, number), timeout_s=timeout_s)

        self.post(propose)
        return await future

    async def read_barrier(self) -> int:
        """An index at which all that was confirmed anywhere before this call is applied.

        Raises NoQuorum, TooManyRequests.
        """
        future: asyncio.Future[int | None] = self._loop.create_future()

        def done(index: int | None) -> None:
            self.call_on_loop(partial(_resolve, future, index))

        def ask() -> None:
            try:
                self._engine.replica.read_barrier(done)
            except TooManyRequests as error:
                self.call_on_loop(partial(_refuse, future, error))

        self.post(ask)
        index = await future
        if index is None:
            raise NoQuorum()
        return index

    async def committed(self, index: int) -> None:
        """Returns once read transactions see everything up to `index`."""
        future: asyncio.Future[None] = self._loop.create_future()

        def wait() -> None:
            self._commit_waiters.append((index, future))
            if index > self.machine.applied_index:
                self._engine.replica.request_commit_notice()
            else:
                self._engine.replica.request_commit()

        self.post(wait)
        await future

    async def session_exists(self, session: int) -> bool:
        """Linearizable: whether the worker session is open."""
        await self.read_barrier()
        return session in self.machine.sessions

    @property
    def health(self) -> int:
        """The health at the core thread's last round, unless that thread hangs; see api.ports.Core."""
        return cluster_pb2.NODE_HEALTH_STALLED if self._hangs else self._health

    @property
    def _hangs(self) -> bool:
        return self._engine.clock.monotonic() > self._round_s + LONGEST_WAIT_S + HANGS_AFTER_S

    def refusal_of_work(self) -> RaftschedError | None:
        """See api.ports.Core."""
        return self._engine.disk_watch.refusal()

    @property
    def is_leader(self) -> bool:
        """Whether this node believes to lead."""
        return self._engine.replica.is_leader

    @property
    def is_alone(self) -> bool:
        """Whether there is no other member."""
        return len(self._engine.replica.membership.members) == 1

    async def status(self) -> ClusterView:
        """See api.ports.Core."""
        try:
            return await self._look(self._engine.view)
        except NodeNotReady:
            return replace(self._view, health=cluster_pb2.NODE_HEALTH_STALLED, has_quorum=False, leader_id=None)

    async def vitals(self) -> Vitals:
        """See api.ports.Core. Raises NodeNotReady."""
        return await self._look(partial(vitals_of, self._engine, self._log_flushes))

    async def _look(self, find: Callable[[], T]) -> T:
        """Runs `find` on the core thread. Raises NodeNotReady if that thread hangs."""
        future: asyncio.Future[T] = self._loop.create_future()
        if not self._hangs:
            self.post(lambda: self.call_on_loop(partial(_resolve, future, find())))
        while not future.done():
            if self._hangs:
                raise NodeNotReady()
            await asyncio.wait([future], timeout=HANG_LOOK_EVERY_S)
        return future.result()

    async def add_node(self, node_id: int, address: str, timeout_s: float) -> None:
        """See api.ports.Core."""
        await self._change(lambda done: self._engine.replica.add_node(node_id, address, done, timeout_s=timeout_s))

    async def remove_node(self, node_id: int, timeout_s: float) -> None:
        """See api.ports.Core."""
        await self._change(lambda done: self._engine.replica.remove_node(node_id, done, timeout_s=timeout_s))

    async def transfer_leadership(self, target: int | None, timeout_s: float) -> None:
        """See api.ports.Core."""
        await self._change(lambda done: self._engine.replica.request_transfer(target, done, timeout_s=timeout_s))

    async def _change(self, ask: Callable[[OnChanged], None]) -> None:
        future: asyncio.Future[None] = self._loop.create_future()

        def done(error: RaftschedError | None) -> None:
            self.call_on_loop(partial(_resolve, future, None) if error is None else partial(_refuse, future, error))

        def begin() -> None:
            try:
                ask(done)
            except TooManyRequests as error:
                done(error)

        self.post(begin)
        await future

    async def ask_worker(self, session: int, execution: int, token: int, timeout_s: float) -> bool | None:
        """See api.ports.Core."""
        return await self._loop_side.ask_to_drop(session, execution, token, timeout_s)

    def relay_cancel(self, relayed: command_pb2.RelayCancel) -> bool:
        """Passes a cancel's question or answer to all nodes. False while the cluster's level does not allow that."""
        if self.machine.level < levels.LEVEL_2:
            return False
        # If the command is lost, the cancel ends as it does with a silent worker.
        self.submit_nowait(command_pb2.Command(relay_cancel=relayed), 1, lambda _result: None)
        return True

    def drain(self) -> None:
        """Leases and fires nothing more; work under way goes on."""
        self.post(lambda: self._engine.drain())

    # --- on the core thread -------------------------------------------------------------------------------------

    def call_on_loop(self, call: Callable[[], None]) -> None:
        """Runs `call` on the event loop at the end of this round, in order."""
        self._to_loop.append(call)

    def lease_ended(self, ended: LeaseEnded) -> None:
        self.call_on_loop(partial(self._loop_side.lease_ended, ended))

    def session_ended(self, session: int) -> None:
        self.call_on_loop(partial(self._loop_side.session_ended, session, "the session is over"))

    def cancel_relayed(self, relayed: command_pb2.RelayCancel) -> None:
        self.call_on_loop(partial(self._loop_side.cancel_relayed, relayed))

    def _run(self) -> None:
        try:
            self._open()
        except Exception as error:  # noqa: BLE001 - whatever it is, `start` raises it on the loop
            self._opened.set_exception(error)
            return
        self._opened.set_result(None)
        failure: Exception | None = None
        try:
            while not self._stopping:
                self._round()
        except Exception as error:
            # An impossible state or a damaged disk: this node stops, the others go on.
            logger.critical("the node stops: %s", error, exc_info=True)
            failure = error
        try:
            self._engine.close(commit=failure is None)
        except Exception as error:
            # A disk that is full, say. Nothing is lost: the log has the entries that the state lacks.
            logger.critical("the node could not close its state: %s", error, exc_info=True)
            failure = failure or error
        self._peers.close()
        self.call_on_loop(partial(self._loop_side.core_stopped, failure))
        self._flush_to_loop()

    def _open(self) -> None:
        wake = self._peers.wake
        outside = Outside(
            clock=SystemClock(),
            rng=random.Random(),
            transport=self._peers,
            log_background=ThreadBackground(
                wake, name="raftsched-log", may_wait=lambda: not self._leads, durations=self._log_flushes
            ),
            snapshot_background=ThreadBackground(wake, name="raftsched-snapshots"),
            listener=self,
            verify_background=ThreadBackground(wake, name="raftsched-verify"),
            verify_share=VERIFY_SHARE,
            measure_disk=measure_disk,
            credential_status=self._credential_status,
        )
        self._take_engine(Engine(self._config, outside))

    def _take_engine(self, engine: Engine) -> None:
        self._engine, self._health, self._view = engine, engine.health, engine.view()
        # When the latest round ended, and when the view was taken.
        self._round_s = self._view_s = engine.clock.monotonic()

    def _round(self) -> None:
        self._take_calls()
        self._wait_s = self._engine.step()
        self._leads = self._engine.replica.is_leader
        self._answer_committed()
        self._follow_health()
        self._follow_outbox()
        self._flush_to_loop()

    def _follow_health(self) -> None:
        health = self._engine.health
        self._round_s = self._engine.clock.monotonic()
        if self._round_s >= self._view_s + VIEW_EVERY_S:
            self._view, self._view_s = self._engine.view(), self._round_s
        if health != self._health:
            self._health = health
            self.call_on_loop(self._loop_side.health_changed)

    def _follow_outbox(self) -> None:
        book = self.machine.alerts
        version = book.delivery_queue_version if self._leads and book.channels else None
        if version not in (None, self._outbox_version) and self.on_outbox is not None:
            self.call_on_loop(self.on_outbox)
        self._outbox_version = version

    def _take_calls(self) -> None:
        self._peers.wait(self._wait_s if self._inbox.empty() else 0.0)
        try:
            for _ in range(CALLS_PER_ROUND):
                self._inbox.get_nowait()()
        except queue.Empty:
            pass

    def _answer_committed(self) -> None:
        if not self._commit_waiters:
            return
        committed, applied = self.machine.committed_index, self.machine.applied_index
        waiting = []
        for index, future in self._commit_waiters:
            if index <= committed:
                self.call_on_loop(partial(_resolve, future, None))
            elif not future.done():
                # Waiters that gave up are dropped.
                waiting.append((index, future))
        self._commit_waiters = waiting
        if any(index <= applied for index, _ in waiting):
            self._engine.replica.request_commit()
            self._wait_s = 0.0

    def _flush_to_loop(self) -> None:
        if self._to_loop:
            calls, self._to_loop = self._to_loop, []
            self._loop.call_soon_threadsafe(_run_all, calls)

    def _stop(self) -> None:
        self._stopping = True


def _resolve(future: asyncio.Future[T], value: T) -> None:
    """Sets the result unless the waiter has given up."""
    if not future.done():
        future.set_result(value)


def _refuse(future: asyncio.Future[T], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)


def _run_all(calls: list[Callable[[], None]]) -> None:
    for call in calls:
        call()
