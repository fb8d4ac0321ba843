"""The core thread: runs a node's engine, and connects it to the asyncio event loop that serves the API.

The core thread owns Raft and every write to the state. The event loop passes it functions through one queue, the inbox.
Calls in the other direction are collected, and passed to the event loop once per *iteration* of the core
thread's main loop.
"""

import asyncio
import logging
import queue
import random
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import replace
from functools import partial
from typing import Protocol, TypeVar

from raftsched.dispatch.cluster_view import ClusterView
from raftsched.dispatch.pending import OnResult
from raftsched.dispatch.rounds import Rounds
from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.model.errors import (
    DisksNearlyFull,
    NodeNotReady,
    NoQuorum,
    OtherMachine,
    OutcomeUnknown,
    RaftschedError,
    TooManyRequests,
)
from raftsched.model.meters import DISK_BOUNDS_S, Series
from raftsched.node.clock_rewind import time_for_requests_ms
from raftsched.node.config import NodeConfig
from raftsched.node.credentials.files import CredentialStatus
from raftsched.node.disk_watch import measure_disk
from raftsched.node.engine import LONGEST_WAIT_S, Engine
from raftsched.node.environment import EngineEnvironment
from raftsched.node.foreground import NodeForeground
from raftsched.node.readiness import STALLED_AFTER_S
from raftsched.node.snapshot_room import find_room
from raftsched.node.start_room import make_room
from raftsched.node.turns import Turns
from raftsched.node.vitals import Vitals, vitals_of
from raftsched.raft.background import ThreadBackground
from raftsched.raft.ports import PeerNode
from raftsched.raft.tcp_peers import TcpPeers
from raftsched.state.machine import Machine
from raftsched.state.results import LeaseEnded, Rejected, Result
from raftsched.store.environment import Store, View, is_corruption
from raftsched.v1 import cluster_pb2

logger = logging.getLogger(__name__)

# The interval at which the core thread saves a copy of the node's status. That copy, the fallback status, is served
# while the core thread is stalled.
VIEW_EVERY_S = 1.0
# While a call waits for the node's status or metrics, it checks this often whether the core thread is stalled.
STALL_CHECK_EVERY_S = 0.25
T = TypeVar("T")
OnChanged = Callable[[RaftschedError | None], None]
# A session's renewal is overdue after this fraction of its TTL, which is a little more than the heartbeat interval.
_OVERDUE_FRACTION = 1 / 3


class SystemClock:
    """The real clocks of this machine, as a `raft.ports.Clock`. The simulator supplies its own instead."""

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    # Not wrapped in a method, because it is called at each access to the store.
    monotonic = staticmethod(time.monotonic)


class LoopCallbacks(Protocol):
    """The notifications that `Core` sends to its owner. They run on the event loop."""

    def health_changed(self) -> None: ...

    def core_stopped(self, error: BaseException | None) -> None: ...


class Core:
    """Owns the engine and its thread, and implements `api.ports.Core` for the event loop.

    It is created on the event loop. `start` starts the thread, and `stop` ends it. The section comments below say on
    which thread each method is called.

    Invariant: only the core thread changes Raft and the state. The event loop uses `post` for that. It reads directly
    from the store, and from fields such as `is_leader`, whose values may be slightly stale.

    Invariant: futures are resolved only on the event loop, through `call_on_loop`. Calls keep their order in each
    direction.
    """

    def __init__(
        self,
        config: NodeConfig,
        peers: TcpPeers,
        loop: asyncio.AbstractEventLoop,
        loop_callbacks: LoopCallbacks,
        credential_status: Callable[[], CredentialStatus] = CredentialStatus,
        engine_type: type[Engine] = Engine,
    ) -> None:
        self._engine_type = engine_type
        self._credential_status = credential_status
        self._config = config
        self._peers = peers
        self._loop = loop
        self._loop_callbacks = loop_callbacks
        # The streams of this node's workers. Its methods run only on the event loop.
        self.hub = WorkerHub(self.relay_cancel)
        # Functions for the core thread, from any thread. The queue is unbounded, because its producers are limited:
        # calls in flight, and unacknowledged messages of worker streams.
        self._inbox: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        # Functions for the event loop, collected by the core thread during the current iteration.
        self._to_loop: list[Callable[[], None]] = []
        # How long the next iteration may wait for work, as returned by the engine's last poll.
        self._wait_s = 0.0
        # Whether this node led other members at the end of the last iteration. It then never flushes its log inline,
        # because that would delay its heartbeats. Any other node may, since its reply has to wait for the flush anyway.
        self._has_followers = True
        self._stopping = False
        # The histogram of the durations of log flushes, for the metrics.
        self._log_flushes = Series(DISK_BOUNDS_S)
        # Called on the event loop when this node becomes leader, and whenever the queue of undelivered alerts changes
        # while it leads. It is not called unless an alert channel (a destination for alerts) exists.
        self.on_delivery_queue_changed: Callable[[], None] | None = None
        # The version of the delivery queue in the last iteration; None if this node did not lead or had no channels.
        self._delivery_queue_version: int | None = None
        # Called on the event loop with (peer, message) for each batch of broadcasts, and each reply to one.
        self.on_broadcasts: Callable[[int, peer_pb2.PeerMessage], None] = lambda _peer, _message: None
        peers.on_broadcasts = lambda peer, message: self.call_on_loop(partial(self.on_broadcasts, peer, message))
        # Likewise for each query about live output, and each reply to one.
        self.on_output: Callable[[int, peer_pb2.PeerMessage], None] = lambda _peer, _message: None
        peers.on_output = lambda peer, message: self.call_on_loop(partial(self.on_output, peer, message))
        # The callers of `committed`, as (index, future). Only the core thread touches the list.
        self._commit_waiters: list[tuple[int, asyncio.Future[None]]] = []
        self._thread = threading.Thread(target=self._run, name="raftsched-core", daemon=True)
        # Resolved by the core thread once it has opened the engine, or failed to.
        self._opened: Future[None] = Future()

    # --- called on the event loop -------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Starts the thread, and waits until it has opened the log and the state.

        Raises their errors, such as StoreCorrupt.
        """
        self._thread.start()
        await asyncio.wrap_future(self._opened)

    async def stop(self) -> None:
        """Ends the thread, which commits and closes the state. Commands still in flight fail with OutcomeUnknown."""
        self.post(self._stop)
        await asyncio.to_thread(self._thread.join)

    @property
    def store(self) -> Store:
        return self._engine.store

    @property
    def machine(self) -> Machine:
        return self._engine.machine

    @property
    def rounds(self) -> Rounds:
        return self._engine.rounds

    def wall_ms(self) -> int:
        """Returns the time that "now" means in a request, which is never behind the replicated clock.

        Raises ClockUnsure while a rewind may be imminent, or this machine's clock is ahead and not yet checked.
        """
        return time_for_requests_ms(self._engine.clock, self._engine.machine)

    def post(self, call: Callable[[], None]) -> None:
        """Runs `call` on the core thread, after all calls posted before. Any thread may call this."""
        self._inbox.put(call)
        self._wake()

    def post_for_round(self, call: Callable[[], None], *, is_heartbeat: bool) -> None:
        """Like `post`, for work of a round. It wakes the core thread only if a round could begin sooner for that."""
        # The core thread sets the flags before it looks at the inbox, so in this order no wake-up is missed.
        self._inbox.put(call)
        if self.rounds.wakes_for_heartbeats if is_heartbeat else self.rounds.wakes_for_work:
            self._wake()

    def _wake(self) -> None:
        self._peers.wake()

    def submit_nowait(
        self, command: command_pb2.Command, ops: int, on_result: OnResult, timeout_s: float = 5.0
    ) -> None:
        """Proposes `command` without waiting. `on_result` is called on the event loop.

        `ops` estimates the cost of applying the command, such as the number of jobs that it creates.
        """
        self.post(partial(self.submit_on_core, command, ops, on_result, timeout_s))

    async def submit(
        self,
        command: command_pb2.Command,
        ops: int = 1,
        timeout_s: float = 10.0,
        on_applied: Callable[[View, Result], None] | None = None,
    ) -> Result:
        """Proposes `command`, and returns its result once this node has applied it. A failure is returned as Rejected.

        After a success, `on_applied` is called on the core thread with the state that the entry left. An exception from
        it stops the node.
        """
        future: asyncio.Future[Result] = self._loop.create_future()

        def on_result(result: Result) -> None:
            if on_applied is not None and not isinstance(result, Rejected):
                on_applied(self.machine.view(), result)
            self.call_on_loop(partial(_resolve, future, result))

        self.post(lambda: self._engine.submit_for_caller(command, ops, on_result, timeout_s=timeout_s))
        return await future

    async def submit_many(
        self, commands: Sequence[command_pb2.Command], timeout_s: float, on_applied: Callable[[View, Result], T]
    ) -> Sequence[tuple[Result, T | None]]:
        """Like `submit` for each command.

        Returns each result with the value of `on_applied`, or with None if it was rejected.
        """
        if not commands:
            return []
        future: asyncio.Future[list[tuple[Result, T | None]]] = self._loop.create_future()
        results: dict[int, tuple[Result, T | None]] = {}

        def on_result(number: int, result: Result) -> None:
            found = None if isinstance(result, Rejected) else on_applied(self.machine.view(), result)
            results[number] = result, found
            if len(results) == len(commands):
                self.call_on_loop(partial(_resolve, future, [results[position] for position in range(len(commands))]))

        def propose() -> None:
            for number, command in enumerate(() if future.done() else commands):
                ops = len(command.create_many.requests) or len(command.change_schedules.requests) or 1
                self._engine.submit_for_caller(command, ops, partial(on_result, number), timeout_s=timeout_s)

        def expire() -> None:
            # A round's command may have the later deadline of another caller.
            _resolve(future, [results.get(at) or (Rejected(OutcomeUnknown()), None) for at in range(len(commands))])

        self.post(propose)
        timer = self._loop.call_later(timeout_s, expire)
        try:
            return await future
        finally:
            timer.cancel()

    async def read_barrier(self) -> int:
        """Waits until this node has applied every write that was acknowledged anywhere before this call.

        Returns the applied index. Raises NoQuorum or TooManyRequests.
        """
        future: asyncio.Future[int | None] = self._loop.create_future()

        def done(index: int | None) -> None:
            self.call_on_loop(partial(_resolve, future, index))

        def ask() -> None:
            try:
                self._engine.replica.read_barrier(done)
            except TooManyRequests as error:
                self.call_on_loop(partial(_fail, future, error))

        self.post(ask)
        index = await future
        if index is None:
            raise NoQuorum()
        return index

    async def committed(self, index: int) -> None:
        """Waits until the store has committed the entries up to `index`, so that read transactions see them."""
        future: asyncio.Future[None] = self._loop.create_future()

        def wait() -> None:
            self._commit_waiters.append((index, future))
            if index > self.machine.applied_index:
                self._engine.replica.request_commit_notice()
            else:
                self._engine.replica.request_commit()

        self.post(wait)
        await future

    async def fresh(self) -> None:
        """Waits until read transactions lag no more than a reader accepts. Raises NodeNotReady."""
        if self._engine.replica.is_commit_stale:
            await self._call_on_core(lambda: None)

    async def session_exists(self, session: int) -> bool:
        """Whether the worker session is open, by a linearizable read. Raises the errors of `Store.read` too."""
        await self.read_barrier()
        with self.store.read():
            return session in self.machine.sessions

    def is_renewal_overdue(self, session: int) -> bool:
        """Whether, by this node's own state, the session has missed a heartbeat and has not expired yet.

        A renewal from before this node started does not count, because the node may still be catching up.
        """
        if (row := self.machine.sessions.get(session)) is None:
            return False
        clock = self._engine.clock
        age_ms, uptime_ms = clock.wall_ms() - row.renewed_ms, (clock.monotonic() - self._started_s) * 1000
        return row.ttl_ms * _OVERDUE_FRACTION < age_ms < min(row.ttl_ms, uptime_ms)

    @property
    def health(self) -> int:
        """The NodeHealth as of the last iteration, or STALLED if the next is overdue by STALLED_AFTER_S."""
        return cluster_pb2.NODE_HEALTH_STALLED if self._is_stalled else self._health

    @property
    def _is_stalled(self) -> bool:
        return self._engine.clock.monotonic() > self._iterated_s + LONGEST_WAIT_S + STALLED_AFTER_S

    def refusal_of_work(self) -> DisksNearlyFull | None:
        """Returns the error with which new work is refused because disks are full, or None."""
        return self._engine.disk_watch.refusal()

    def was_suspended_lately(self) -> bool:
        return self._engine.clock.monotonic() < self._engine.disk_watch.suspended_until_s

    @property
    def is_leader(self) -> bool:
        """Whether this node believes that it is the leader."""
        return self._engine.replica.is_leader

    @property
    def is_alone(self) -> bool:
        """Whether this node is the cluster's only member."""
        return len(self._engine.replica.membership.members) == 1

    @property
    def node_id(self) -> int:
        return self._config.node_id

    @property
    def peer_ids(self) -> frozenset[int]:
        """The other members of the cluster."""
        return frozenset(self._engine.replica.membership.members) - {self.node_id}

    def send_to_peer(self, peer: int, message: peer_pb2.PeerMessage) -> None:
        """Sends a message that is not part of Raft. Drops it if the connection is down or congested."""

        def send() -> None:
            if self._peers.has_capacity(PeerNode(peer)) and self._peers.send(PeerNode(peer), message):
                self._peers.flush()

        self.post(send)

    async def status(self) -> ClusterView:
        """Returns this node's view of the cluster.

        If the core thread is stalled, returns the last saved view, but with the health STALLED, no leader and no
        quorum.
        """
        try:
            return await self._call_on_core(self._engine.view)
        except NodeNotReady:
            return replace(self._view, health=cluster_pb2.NODE_HEALTH_STALLED, has_quorum=False, leader_id=None)

    async def vitals(self) -> Vitals:
        """Returns the measurements for this node's metrics. Raises NodeNotReady if the core thread is stalled."""
        return await self._call_on_core(partial(vitals_of, self._engine, self._log_flushes))

    async def _call_on_core(self, find: Callable[[], T]) -> T:
        """Runs `find` on the core thread, and returns its result. Raises NodeNotReady if that thread is stalled.

        The store is `fresh` by then, because an iteration passes on its results after its commit.
        """
        future: asyncio.Future[T] = self._loop.create_future()

        def call() -> None:
            self._engine.replica.freshen_commit()
            self.call_on_loop(partial(_resolve, future, find()))

        if not self._is_stalled:
            self.post(call)
        while not future.done():
            if self._is_stalled:
                raise NodeNotReady()
            await asyncio.wait([future], timeout=STALL_CHECK_EVERY_S)
        return future.result()

    async def add_node(self, node_id: int, address: str, timeout_s: float) -> None:
        """Adds a member. `api.ports.Core` lists the errors."""
        await self._change(lambda done: self._engine.replica.add_node(node_id, address, done, timeout_s=timeout_s))

    async def remove_node(self, node_id: int, timeout_s: float) -> None:
        """Removes a member. `api.ports.Core` lists the errors."""
        await self._change(lambda done: self._engine.replica.remove_node(node_id, done, timeout_s=timeout_s))

    async def transfer_leadership(self, target: int | None, timeout_s: float) -> None:
        """Transfers leadership to `target`, or to any other voter if None. `api.ports.Core` lists the errors."""
        await self._change(lambda done: self._engine.replica.request_transfer(target, done, timeout_s=timeout_s))

    async def _change(self, ask: Callable[[OnChanged], None]) -> None:
        future: asyncio.Future[None] = self._loop.create_future()

        def done(error: RaftschedError | None) -> None:
            self.call_on_loop(partial(_resolve, future, None) if error is None else partial(_fail, future, error))

        def begin() -> None:
            try:
                ask(done)
            except TooManyRequests as error:
                done(error)

        self.post(begin)
        await future

    async def ask_worker(self, session: int, execution: int, token: int, timeout_s: float) -> bool | None:
        """Asks a worker to give up a leased execution that is being cancelled, unless its handler has started.

        Returns True if the worker dropped the execution, False if the handler had started, and None on a timeout.
        """
        return await self.hub.ask_to_drop(session, execution, token, timeout_s)

    def relay_cancel(self, relayed: command_pb2.RelayCancel) -> None:
        """Sends a request to cancel a leased execution, or its worker's response, to all nodes through the log.

        The worker may be connected to another node than the caller who cancels.
        """
        # If the command is lost, the cancel times out, as it does when the worker does not respond.
        self.submit_nowait(command_pb2.Command(relay_cancel=relayed), 1, lambda _result: None)

    def drain(self) -> None:
        """Begins a graceful stop: this node fires and leases nothing more, while work in flight continues."""
        self.post(lambda: self._engine.drain())

    # --- on the core thread -------------------------------------------------------------------------------------------

    def submit_on_core(
        self, command: command_pb2.Command, ops: int, on_result: OnResult, timeout_s: float = 5.0
    ) -> None:
        """Like `submit_nowait`, for a function that was posted."""

        def pass_to_loop(result: Result) -> None:
            self.call_on_loop(partial(on_result, result))

        self._engine.submit_for_caller(command, ops, pass_to_loop, timeout_s=timeout_s)

    def call_on_loop(self, call: Callable[[], None]) -> None:
        """Runs `call` on the event loop after this iteration, in order with the other such calls."""
        self._to_loop.append(call)

    def lease_ended(self, ended: LeaseEnded) -> None:
        self.call_on_loop(partial(self.hub.lease_ended, ended))

    def session_ended(self, session: int) -> None:
        self.call_on_loop(partial(self.hub.session_ended, session, "the session is over"))

    def cancel_relayed(self, relayed: command_pb2.RelayCancel) -> None:
        self.call_on_loop(partial(self.hub.cancel_relayed, relayed))

    def _run(self) -> None:
        try:
            self._open()
        except Exception as error:  # noqa: BLE001 - whatever it is, `start` raises it on the loop
            self._opened.set_exception(error)
            return
        self._opened.set_result(None)
        failure: Exception | None = None
        try:
            self._iterate_until_stopped()
        except OtherMachine as error:
            failure = error
        except Exception as error:
            # The cause is a broken invariant or a corrupt disk. This node stops, and the other nodes continue without
            # it.
            logger.critical("the node stops: %s", error, exc_info=True)
            failure = error
        try:
            if failure is not None and is_corruption(failure):
                self._engine.announce_corruption(str(failure))
            self._engine.close(commit=failure is None)
        except Exception as error:
            # The disk may be full, for example. Nothing is lost, because the log has the entries that the state lacks.
            logger.critical("the node could not close its state: %s", error, exc_info=True)
            failure = failure or error
        self._peers.close()
        self.call_on_loop(partial(self._loop_callbacks.core_stopped, failure))
        self._flush_to_loop()

    def _iterate_until_stopped(self) -> None:
        turns = Turns(self._loop)
        foreground = self.store.pace.foreground = NodeForeground(self._loop, self._engine)
        try:
            while not self._stopping:
                wait_s = self._wait_s if self._inbox.empty() else 0.0
                foreground.has_work = not wait_s
                self._peers.wait(wait_s)
                foreground.has_work = True
                turns.run_core(self._iterate)
                if self._has_more_work:
                    turns.run_loop()
        finally:
            # Closing the store waits for its readers.
            foreground.has_work = False

    @property
    def _has_more_work(self) -> bool:
        return self._wait_s == 0.0 or not self._inbox.empty() or not self.is_alone

    def _open(self) -> None:
        make_room(self._config.data_dir, self._config.disk_reserve_bytes)
        wake = self._peers.wake
        environment = EngineEnvironment(
            clock=SystemClock(),
            rng=random.Random(),
            transport=self._peers,
            log_background=ThreadBackground(
                wake, name="raftsched-log", may_wait=lambda: not self._has_followers, durations=self._log_flushes
            ),
            snapshot_background=ThreadBackground(wake, name="raftsched-snapshots"),
            listener=self,
            verify_background=ThreadBackground(wake, name="raftsched-verify"),
            search_background=ThreadBackground(wake, name="raftsched-search"),
            measure_disk=measure_disk,
            find_room=lambda needed_bytes: find_room(self._config.data_dir, needed_bytes),
            credential_status=self._credential_status,
        )
        self._take_engine(self._engine_type(self._config, environment))

    def _take_engine(self, engine: Engine) -> None:
        self._engine, self._health, self._view = engine, engine.health, engine.view()
        # The monotonic times at which the last iteration ended and the fallback status `_view` was saved. The core
        # thread writes them, `_health` and `_view`; the event loop reads them.
        self._iterated_s = self._view_s = engine.clock.monotonic()
        self._started_s = self._iterated_s

    def _iterate(self) -> None:
        self._take_calls()
        self._wait_s = self._engine.poll()
        self._has_followers = self.is_leader and not self.is_alone
        self._resolve_commit_waiters()
        self._update_health()
        self._notify_delivery_queue()
        self._flush_to_loop()

    def _update_health(self) -> None:
        health = self._engine.health
        self._iterated_s = self._engine.clock.monotonic()
        if self._iterated_s >= self._view_s + VIEW_EVERY_S:
            self._view, self._view_s = self._engine.view(), self._iterated_s
        if health != self._health:
            self._health = health
            self.call_on_loop(self._loop_callbacks.health_changed)

    def _notify_delivery_queue(self) -> None:
        book = self.machine.alerts
        version = book.delivery_queue_version if book.channels and self.is_leader else None
        if version not in (None, self._delivery_queue_version) and self.on_delivery_queue_changed is not None:
            self.call_on_loop(self.on_delivery_queue_changed)
        self._delivery_queue_version = version

    def _take_calls(self) -> None:
        """Runs the calls that are in the inbox now. Later ones wait, so that the engine is polled even in a flood."""
        for _ in range(self._inbox.qsize()):
            self._inbox.get_nowait()()

    def _resolve_commit_waiters(self) -> None:
        if not self._commit_waiters:
            return
        committed, applied = self.machine.committed_index, self.machine.applied_index
        waiting = []
        for index, future in self._commit_waiters:
            if index <= committed:
                self.call_on_loop(partial(_resolve, future, None))
            elif not future.done():
                # A waiter whose future was cancelled is dropped.
                waiting.append((index, future))
        self._commit_waiters = waiting
        if any(index <= applied for index, _ in waiting):
            self._engine.replica.request_commit()
            self._wait_s = 0.0

    def _flush_to_loop(self) -> None:
        if self._to_loop:
            calls, self._to_loop = self._to_loop, []
            self._loop.call_soon_threadsafe(self._run_on_loop, calls, self._engine.clock.monotonic())

    def _run_on_loop(self, calls: list[Callable[[], None]], flushed_s: float) -> None:
        self.rounds.pacing.loop_lag_s = self._engine.clock.monotonic() - flushed_s
        for call in calls:
            call()

    def _stop(self) -> None:
        self._stopping = True


def _resolve(future: asyncio.Future[T], value: T) -> None:
    """Sets the result, unless the future was cancelled."""
    if not future.done():
        future.set_result(value)


def _fail(future: asyncio.Future[T], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)
