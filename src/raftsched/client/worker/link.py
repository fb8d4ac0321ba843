"""Coordinates a serving worker: its streams to all nodes, its session, its heartbeats and its credit.

The *session* is the worker's registration with the cluster. Heartbeats renew it, and all leases end with it. It
*lapses* when it is about to expire, and by default the worker then stops its handlers. *Credit* is the number of
executions that the worker allows the nodes to send. The *target* (credit.py) is how many it should have leased or
requested in total.

Results and credit go through one stream, the *home*, in exchanges that its node paces (exchanges.py).

`App.serve` creates one `Link`. The link receives the events of every `NodeStream` and of the `RunnerPool`, and
passes them to the current `Session`. Each stream starts with the worker's Hello and the node's Welcome, and the
worker's Goodbye ends the session. The protocol is described in docs/worker-protocol.md.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Coroutine, Sequence
from typing import Any

import grpc

import raftsched.client.threadless  # noqa: F401 Otherwise its first use would import it, and block the event loop.
from raftsched.client.attempt.dedup import HandlerCalls
from raftsched.client.context import StopReason
from raftsched.client.errors import HandlersStuck, RaftschedError
from raftsched.client.worker.ack_buffer import ResultCounts, Route
from raftsched.client.worker.credit import MAX_SLOTS, CreditPolicy
from raftsched.client.worker.exchanges import FULL_EXCHANGE
from raftsched.client.worker.handlers import HandlerRegistry
from raftsched.client.worker.live_output import output_chunk
from raftsched.client.worker.loop_watch import LoopWatch
from raftsched.client.worker.pool_listener import Running
from raftsched.client.worker.recycling import Recycling
from raftsched.client.worker.runners import RunnerPool
from raftsched.client.worker.session import Session
from raftsched.client.worker.stalls import StallWatch
from raftsched.client.worker.standby import Standby
from raftsched.client.worker.streams import NodeStream, SessionOver
from raftsched.client.worker.waits import WaitWatch
from raftsched.v1 import worker_pb2

logger = logging.getLogger(__name__)

# The worker stops granting credit while the cluster has yet to confirm more results than this. Without a quorum,
# further results would only pile up.
_MAX_UNCONFIRMED = 65_536
# Credit normally travels with results. Credit for prefetching starts an exchange only at this share of the target.
_GRANT_ALONE_SHARE = 0.5
# After this many consecutive heartbeats without a response, all streams are reconnected, provided that the session is
# close to expiry. The limit is a count and not a time, so that a pause of this process is not mistaken for unresponsive
# nodes.
_MAX_MISSED_HEARTBEATS = 4
_MIN_SLEEP_S = 0.005
_CLEANUP_TIMEOUT_S = 2.0
_CONFIRM_TIMEOUT_S = 10.0
_GOODBYE_TIMEOUT_S = 2.0
# After this long without a connection to its cluster, a worker whose session has lapsed may join another cluster.
_CLUSTER_GONE_AFTER_S = 10.0


class Link:
    """The worker's connection to the cluster. Create it on the event loop, then call `start`, `drain` and `close`.

    Only the event loop changes a link. The `LoopWatch` thread reads it.

    Invariant: there is at most one session at a time. A message from a stream that joined another session is ignored.

    Invariant: no credit is granted without a session, while the session has lapsed, or during a pause or a drain. A
    grant never raises the unfinished executions plus the outstanding credit above the target (see credit.py).
    """

    def __init__(
        self,
        addresses: Sequence[str],
        *,
        name: str,
        queues: Sequence[str],
        handlers: HandlerRegistry,
        concurrency: int,
        processes: int,
        prefetch_limit: int,
        recycling: Recycling,
        stuck_after_s: float,
        credentials: grpc.ChannelCredentials | None,
        token: str | None = None,
        stop_on_lapse: bool = True,
        serves_output: bool = True,
        namespace: str = "default",
        only_namespace: str = "",
    ) -> None:
        # None before the first Welcome, and from the loss of a session until the next Welcome.
        self.session: Session | None = None
        # The id of the cluster that this worker has joined; empty before the first Welcome.
        self._cluster_id = ""
        # When a connected stream last ended. Like all `_s` times here, it is read from the monotonic clock.
        self._connected_s = 0.0
        # A stream holds this lock for a handshake that opens a session, so that two streams never open two sessions.
        self.opening = asyncio.Lock()
        # Totals over all sessions of this link.
        self.counts = ResultCounts()
        # Resolves to the first fatal error. `App.serve` then raises that error.
        self.failed: asyncio.Future[BaseException] = asyncio.get_running_loop().create_future()
        # The effective concurrency. If every handler needs a process, the process limit bounds it too. It is 0 while
        # the worker is paused.
        self._slots = handlers.slots_for(concurrency, processes)
        self._stop_on_lapse = stop_on_lapse
        self._serves_output = serves_output
        # Hello.run_grace_ms. A worker whose handlers claim their own starts sets it before `start`.
        self.run_grace_ms = 0
        self.pool = RunnerPool(
            concurrency=concurrency,
            processes=processes,
            listener=self,
            recycling=recycling,
            stuck_after_s=stuck_after_s,
            slots=self._slots,
        )
        self._name, self._namespace, self._only_namespace = name, namespace, only_namespace
        # The worker replaces this tuple, from any thread, when a task that is defined late adds a queue.
        self.queues = tuple(queues)
        self._handlers = handlers
        # Whether the processes are a slot pool with its own credit (rule W51). It is never cleared.
        self._has_slot_pool = processes < self._slots and handlers.any_in_process
        # What `_announce_new_handlers` last saw of the Hello's contents, and when it last reconnected the streams.
        self._announced = (len(handlers), self.queues, self._has_slot_pool)
        self._reconnected_s = -_GOODBYE_TIMEOUT_S
        self._processes = processes
        self._policy = CreditPolicy(concurrency=self._slots, limit=prefetch_limit)
        self._process_policy = CreditPolicy(concurrency=processes, limit=prefetch_limit)
        self._stalls = StallWatch(
            self.pool,
            slots=self._slots,
            mean_handler_s=lambda: self._policy.mean_handler_s,
            on_stall=self._stop_prefetching,
        )
        self._waits = WaitWatch(self.pool, self._release_long_waiting)
        self._calls = HandlerCalls(addresses, credentials, token)
        # One stream per address, for the life of the link. Each stream reconnects by itself.
        self._streams = [NodeStream(address, self, credentials, token) for address in addresses]
        self._standby = Standby(addresses, credentials, token, hello=self.hello, heartbeat=self._standby_heartbeat)
        # None while no stream is usable. `_choose_home` runs whenever a stream's `usable` or `is_suspect` changes.
        self._home: NodeStream | None = None
        # Long-running handlers that the next exchange reports as started.
        self._started: list[Running] = []
        # The final notes of a lost session, until the next session of the same cluster takes them.
        self._lost_outputs: list[worker_pb2.Note] = []
        # Round-robin cursors over the streams: one for resent results, and one for heartbeats.
        self._route_cursor = 0
        self._heartbeat_cursor = 0
        # The number of periodic heartbeats sent since the last message from any node. A Confirm with `retry` does not
        # reset it, because that node has no quorum and cannot renew the session.
        self._missed_heartbeats = 0
        # Set by `drain` and `close`, and never cleared. Leases that arrive afterwards are released immediately.
        self._draining = False
        # What the heartbeats report as `Heartbeat.warning`.
        self.warning = ""
        # Set when Goodbye is sent. Later messages from the nodes are ignored.
        self._said_goodbye = False
        # The task that keeps each stream connected, the task that runs `_maintain`, and the thread that detects a
        # blocked event loop. `start` creates them, and `close` ends them.
        self._stream_tasks: dict[NodeStream, asyncio.Task[None]] = {}
        self._maintenance_task: asyncio.Task[None] | None = None
        self._loop_watch: LoopWatch | None = None
        # Invariant: this event is set exactly while `session` is not None.
        self._opened = asyncio.Event()
        # The timer that starts the next exchange, and its time. None unless something waits for the home's pace.
        self._exchange_timer: asyncio.TimerHandle | None = None
        self._exchange_due_s = 0.0

    def start(self) -> None:
        self._stream_tasks = {stream: self._start_task(stream.run()) for stream in self._streams}
        self._maintenance_task = self._start_task(self._maintain())
        self._loop_watch = LoopWatch(
            self.pool, self._standby, session=lambda: self.session, lapse=self._lapse, resume=self._unblocked
        )

    def resume(self, welcome: worker_pb2.Welcome, batches: Sequence[worker_pb2.LeaseBatch]) -> None:
        """Takes over a dead process's session, and calls the handlers of these leases. Call it before `start`."""
        # The sequence must exceed those of the earlier processes, which have sent less than a heartbeat a millisecond.
        self.session = self._new_session(welcome, time.monotonic(), last_heartbeat=time.monotonic_ns() // 1_000_000)
        self._cluster_id = welcome.cluster_id
        self._opened.set()
        for batch in batches:
            self.session.take(batch)

    def _new_session(self, welcome: worker_pb2.Welcome, opened_s: float, last_heartbeat: int = 0) -> Session:
        return Session(
            welcome,
            opened_s=opened_s,
            handlers=self._handlers,
            pool=self.pool,
            choose_route=self._choose_route,
            on_flush=self._plan_exchange,
            on_ready=self._plan_exchange,
            counts=self.counts,
            calls=self._calls,
            stop_on_lapse=self._stop_on_lapse,
            has_own_starts=self.run_grace_ms > 0,
            last_heartbeat=last_heartbeat,
            only_namespace=self._only_namespace,
        )

    def reconfigure(self, queues: Sequence[str], concurrency: int) -> None:
        """Applies the worker's current settings. Running handlers continue. It does nothing once a drain has begun."""
        if self._draining:
            return
        self._slots = self._stalls.slots = self._handlers.slots_for(concurrency, self._processes)
        self._policy.set_concurrency(self._slots)
        self.pool.set_concurrency(concurrency, self._slots)
        drops_queue = not set(self.queues) <= set(queues)
        if drops_queue or not concurrency:
            self._release_prefetched()
        else:
            self._withdraw_surplus_credit()
        self._state_slots()
        self.queues = tuple(queues)
        self._announce_new_handlers()
        self._plan_exchange()

    async def wait_for_session(self) -> int:
        """Returns the id of the session, once there is one."""
        while self.session is None:
            await self._opened.wait()
        return self.session.id

    def _start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        task.add_done_callback(self._task_ended)
        return task

    def _task_ended(self, task: asyncio.Task[None]) -> None:
        """Fails the link if a background task raised.

        These tasks run until cancelled, and the worker needs all of them.
        """
        error = None if task.cancelled() else task.exception()
        if error is not None and not self.failed.done():
            self.failed.set_result(error)

    async def drain(self, grace: Coroutine[Any, Any, None]) -> None:
        """Stops taking work, lets handlers run until `grace` returns, reports all results and ends the session."""
        self._draining = True
        self._stop_prefetching()
        self._plan_exchange()
        self.pool.announce_drain()
        if self.session is not None and self.pool.running:
            # An early heartbeat shows operators immediately that this worker is draining.
            self._send_heartbeat(self.session)
        idle = asyncio.create_task(self._wait_finished())
        grace_over = asyncio.create_task(grace)
        try:
            await asyncio.wait((idle, grace_over), return_when=asyncio.FIRST_COMPLETED)
        finally:
            idle.cancel()
            grace_over.cancel()
        unfinished = self.pool.stop_all(StopReason.SHUTDOWN)
        if unfinished:
            logger.warning(
                "%d handlers did not finish within the grace period: they run again elsewhere", len(unfinished)
            )
            # The pool releases each lease when its handler has ended, so that the next attempt does not overlap with
            # the cleanup. Closing the pool releases the rest. Heartbeats keep the leases until then.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_CLEANUP_TIMEOUT_S):
                    await self.pool.wait_idle()
            await self.pool.close()
        if self.session is not None:
            await self._say_goodbye(self.session)

    async def _wait_finished(self) -> None:
        await self.pool.wait_idle()
        if self.session is not None:
            await self.session.wait_reported()

    async def close(self) -> None:
        """Closes all streams and cancels all handlers immediately. Unconfirmed results are discarded."""
        self._draining = True
        self._cancel_exchange_timer()
        tasks = [*self._stream_tasks.values()]
        if self._maintenance_task is not None:
            tasks.append(self._maintenance_task)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self.pool.close()
        self._stalls.close()
        self._waits.close()
        if self._loop_watch is not None:
            self._loop_watch.close()
        await self._calls.close()
        if self.session is not None:
            self.session.ack_buffer.close()

    # The StreamOwner interface, called by the streams.

    def hello(self) -> worker_pb2.Hello:
        pool = worker_pb2.SlotPool(handlers=self._handlers.process_names, slots=min(self._processes, MAX_SLOTS))
        return worker_pb2.Hello(
            worker=self._name,
            session=self.session.id if self.session else 0,
            queues=self.queues,
            handlers=self._handlers.hello_names,
            cluster_id=self._cluster_id,
            served_namespace=self._namespace,
            sends_receipts=True,
            uses_exchanges=True,
            accepts_large_payloads=True,
            uses_fragments=True,
            claims_starts=True,
            run_grace_ms=self.run_grace_ms,
            serves_output=self._serves_output,
            slot_pool=pool if self._has_slot_pool else None,
        )

    def welcomed(self, stream: NodeStream, welcome: worker_pb2.Welcome, hello_s: float) -> None:
        if self.session is None:
            self.session = self._new_session(welcome, hello_s)
            lost_outputs, self._lost_outputs = self._lost_outputs, []
            for note in lost_outputs if welcome.cluster_id == self._cluster_id else ():
                self.session.ack_buffer.add_note(note, precedes_failure=False)
            self._opened.set()
        elif welcome.session != self.session.id:
            raise SessionOver("the node's Welcome names a different session")
        stream.session = self.session
        self._missed_heartbeats = 0
        # Later Hellos name this cluster, so that a node of another cluster rejects them. Otherwise that node would
        # report the unknown session as lost, which would end it on all streams.
        self._cluster_id = welcome.cluster_id
        fields = {"session": welcome.session, "node": welcome.node, "node_address": stream.address}
        logger.info("connected to node %d, session %d", welcome.node, welcome.session, extra=fields)
        if hello_s < self._reconnected_s:
            # This stream was still connecting when all streams had to reconnect.
            stream.half_close()
            return
        self._choose_home()
        self.session.route_gained()
        if stream.is_suspect or self.session.heartbeat_due_s() <= time.monotonic():
            self._send_heartbeat_on(self.session, stream)

    def received(self, stream: NodeStream, message: worker_pb2.ServerMessage) -> None:
        kind = message.WhichOneof("message")
        session = self.session
        if session is None or stream.session is not session or self._said_goodbye:
            # The message belongs to a session that this worker has lost or ended.
            return
        if kind == "session_lost":
            self._lose_session(session)
            raise SessionOver(message.session_lost.reason)
        if kind == "output_request":
            # A node without a quorum asks too, so this does not count as a response to a heartbeat.
            request = message.output_request
            chunk = output_chunk(request, self.pool.output_of(request.token, request.execution_id))
            stream.send(worker_pb2.WorkerMessage(output_chunk=chunk))
            return
        if kind == "fragment_receipt":
            session.ack_buffer.restart_timeouts(stream)
        elif not message.confirm.retry:
            self._missed_heartbeats = 0
        if kind == "lease_batch":
            stream.note_response()
            stream.credit.receive(len(message.lease_batch.execution_ids), is_pooled=message.lease_batch.is_pooled)
            if self._draining or not self._slots or session.is_too_old(message.lease_batch):
                self._withdraw_credit()
                session.decline(message.lease_batch)
            elif (block := session.take(message.lease_batch, stream.settings)) is not None:
                self._policy.leased(block.shortest_run_timeout_ms)
                if message.lease_batch.is_pooled:
                    self._process_policy.leased(block.shortest_run_timeout_ms)
                self._stalls.start()
                self._waits.start()
                # Checked only now that heartbeats list the token, because a standby may disown it at any moment.
                if block.token in self._standby.disowned:
                    self._release_prefetched()
        elif kind == "confirm":
            if message.confirm.retry:
                self._set_suspect(stream, is_suspect=True)
            else:
                stream.note_response()
                stream.confirmed()
            session.ack_buffer.confirm(stream, message.confirm)
        elif kind == "renewed":
            self._on_renewed(stream, session)
            session.renewed(stream, message.renewed.sequence)
        elif kind == "cancel_execution":
            session.cancel(stream, message.cancel_execution)
        elif kind == "drain":
            logger.info("node %d is shutting down", stream.node, extra={"node": stream.node})
            stream.half_close()
            self._choose_home()

    def received_all(self, stream: NodeStream) -> None:
        if stream is self._home:
            self._plan_exchange()

    def fill_exchange(self, stream: NodeStream) -> None:
        session = self.session
        if stream is not self._home or session is None or self._said_goodbye:
            return
        self._cancel_exchange_timer()
        if self._started:
            session.report_started(stream, self._started)
            self._started.clear()
        if self._may_grant(session) and not self._has_prefetched_enough(session, stream):
            self._grant(session, stream)
        session.ack_buffer.flush()

    def _has_prefetched_enough(self, session: Session, home: NodeStream) -> bool:
        """Claims cause an exchange for each execution. Asking for one more each time would slow down every commit.

        Unused credit counts as prefetched, because its lease may be on its way.
        """
        if not session.has_own_starts or (waiting := self.pool.unfinished - self._slots) < 0:
            return False
        return 2 * (waiting + self._outstanding()) > self._target(session, home) - self._slots

    def _on_renewed(self, stream: NodeStream, session: Session) -> None:
        """Records that a heartbeat was acknowledged on this stream.

        If no heartbeat was acknowledged for two intervals before, the whole cluster was probably unavailable. The other
        streams then forget their outstanding heartbeats. Otherwise `_drop_silent_streams` would take their nodes for
        hung, and abort healthy streams.
        """
        stream.note_response()
        self._set_suspect(stream, is_suspect=False)
        if time.monotonic() - session.renewed_s > 2 * session.heartbeat_interval_s:
            for other in self._streams:
                other.forget_pending_heartbeat()

    def ended(self, stream: NodeStream) -> None:
        self._connected_s = time.monotonic()
        self._choose_home()
        if self.session is not None:
            self._started.clear()
            self.session.route_lost(stream)

    def refused(self, stream: NodeStream, error: RaftschedError) -> None:
        logger.error("%s refuses this worker: %s", stream.address, error)
        if not self.failed.done():
            self.failed.set_result(error)

    def found_other_cluster(self, stream: NodeStream) -> None:
        """Handles a node of another cluster, which means a wrong address or a cluster restored from a backup.

        The worker switches to that cluster only if it no longer needs its session, has no usable stream, and has been
        disconnected from its own cluster for `_CLUSTER_GONE_AFTER_S`.
        """
        session = self.session
        needs_session = session is not None and session.is_needed
        is_gone = time.monotonic() - self._connected_s > _CLUSTER_GONE_AFTER_S
        if needs_session or not is_gone or any(other.usable for other in self._streams):
            return
        logger.warning("cluster %s is unreachable: switching to the cluster of %s", self._cluster_id, stream.address)
        self._cluster_id = ""
        if session is not None:
            self._lose_session(session)

    # The PoolListener interface, called by the runner pool.

    @property
    def started_after_s(self) -> float:
        return self.session.started_after_s if self.session is not None else 0.0

    def report_started(self, running: Sequence[Running]) -> None:
        if self._home is None:
            self.pool.report_again()
        else:
            self._started += running
            self._plan_exchange()

    def check_clock(self) -> None:
        if self.session is not None:
            self.session.check_suspend()
            self._waits.catch_up()

    def all_stuck(self, handlers: str) -> None:
        if not self.failed.done():
            self.failed.set_result(
                HandlersStuck(
                    f"every handler slot is occupied by a stuck handler that ignores being stopped ({handlers}): add"
                    " timeouts to its blocking calls, or run it in a process, which can be killed"
                )
            )

    def _preferred_streams(self, avoid: Route | None = None) -> list[NodeStream]:
        """Returns the session's usable streams except `avoid`. Suspect ones are left out, unless all are suspect."""
        usable = [one for one in self._streams if one.usable and one.session is self.session and one is not avoid]
        return [stream for stream in usable if not stream.is_suspect] or usable

    def _choose_home(self) -> None:
        """Applies rule W46. Session ids are consecutive, so workers spread evenly over the nodes."""
        former, streams = self._home, sorted(self._preferred_streams(), key=lambda stream: stream.node)
        self._home = streams[self.session.id % len(streams)] if streams and self.session is not None else None
        if former is not self._home:
            self._cancel_exchange_timer()
            if former is not None and former.usable and former.credit.outstanding:
                self._send_credit(former, 0)
        self._plan_exchange()

    def _set_suspect(self, stream: NodeStream, *, is_suspect: bool) -> None:
        if stream.is_suspect != is_suspect:
            stream.is_suspect = is_suspect
            self._choose_home()

    def _choose_route(self, avoid: Route | None) -> NodeStream | None:
        """Returns the home, or None if no stream is usable. If the home is `avoid`, any other stream is preferred."""
        if avoid is not self._home or not (others := self._preferred_streams(avoid)):
            return self._home
        self._route_cursor += 1
        return others[self._route_cursor % len(others)]

    def _lose_session(self, session: Session) -> None:
        self.session = self._home = None
        self._started.clear()
        self._opened.clear()
        logger.error("session %d is lost: stopping its handlers", session.id, extra={"session": session.id})
        self._lost_outputs = session.end()
        # All streams belong to the lost session. The first one to reconnect opens a new session.
        for stream in self._streams:
            stream.abort()

    def _lapse(self, session: Session) -> None:
        if session is self.session:
            session.lapse()

    def _plan_exchange(self) -> None:
        """Starts an exchange with the home if there is anything to say, or schedules it by rule W45.

        Urgent messages do not come here. They are sent at once, and `fill_exchange` adds everything that was waiting.
        """
        session, home = self.session, self._home
        if session is not None and session.ack_buffer.is_full:
            # The caller may be a runner that is about to take the next execution.
            asyncio.get_running_loop().call_soon(self._stop_prefetching)
        if session is None or home is None:
            return
        buffer = session.ack_buffer
        credit = self._credit_to_send(session, home)
        if not (buffer.is_ready or self._started or credit):
            return
        due_s = min(home.pace.due_s(awaits_confirm=buffer.has_unconfirmed_on(home)), buffer.send_by_s)
        wait_s = due_s - time.monotonic()
        if wait_s <= 0 or self._draining or credit >= FULL_EXCHANGE:
            home.start_exchange()
        elif self._exchange_timer is None or due_s != self._exchange_due_s:
            self._cancel_exchange_timer()
            self._exchange_due_s = due_s
            self._exchange_timer = asyncio.get_running_loop().call_later(wait_s, home.start_exchange)

    def _cancel_exchange_timer(self) -> None:
        if self._exchange_timer is not None:
            self._exchange_timer.cancel()
            self._exchange_timer = None

    def _may_grant(self, session: Session) -> bool:
        buffer = session.ack_buffer
        takes_work = self._slots > 0 and not (session.lapsed or self._draining or session.awaits_upgrade)
        return takes_work and not buffer.is_backed_up and buffer.unconfirmed <= _MAX_UNCONFIRMED

    def _credit_to_send(self, session: Session, home: NodeStream) -> int:
        """Returns how much credit the worker can grant, or 0 if that can wait for the next results."""
        if not self._may_grant(session):
            return 0
        buffer, target = session.ack_buffer, self._target(session, home)
        if session.has_own_starts and buffer.pending and not buffer.is_ready and session.own_starts.is_expected:
            return 0
        taken = self.pool.unfinished + self._outstanding()
        free = max(0, target - taken)
        if buffer.is_ready or free >= target * _GRANT_ALONE_SHARE:
            return free
        if buffer.pending:
            return 0
        if self._has_slot_pool and self._pool_credit(session, home)[0] != home.credit.pool_granted:
            return max(free, 1)
        return free if free and taken < self._slots else len(self._lacking_credit(home, target))

    def _lacking_credit(self, home: NodeStream, target: int) -> list[NodeStream]:
        """Returns the other streams that should get a credit of 1, so that a lone job starts on its own node (W46)."""
        # Only the home has credit for a slot pool, so pooled handlers could not use these slots.
        if home.pace.interval_s or self._has_slot_pool:
            return []
        others = [one for one in self._streams if one is not home and one.usable]
        # One free slot is reserved for the home.
        spare = min(target, self._slots) - self.pool.unfinished - 1 - sum(one.credit.outstanding for one in others)
        return [one for one in others if not (one.credit.outstanding or one.is_suspect)][: max(0, spare)]

    def _grant(self, session: Session, home: NodeStream) -> None:
        """Grants credit up to the target. The home's credit is lowered only to make room for that of other streams."""
        target, credit = self._target(session, home), home.credit
        lacking = self._lacking_credit(home, target)
        for stream in lacking:
            self._send_credit(stream, 1)
        taken = self.pool.unfinished + self._outstanding() - credit.outstanding
        wanted = max(target - taken, credit.outstanding - len(lacking), 0)
        prefetch = max(0, min(wanted, taken + wanted - self._slots))
        pool = self._pool_credit(session, home) if self._has_slot_pool else (0, 0)
        is_changed = wanted != credit.outstanding or pool != (credit.pool_granted, credit.pool_prefetch)
        if is_changed or prefetch < min(credit.prefetch, wanted):
            credit.pool_granted, credit.pool_prefetch = pool
            self._send_credit(home, wanted, prefetch)

    def _pool_credit(self, session: Session, home: NodeStream) -> tuple[int, int]:
        """Returns the `pool_total` and `pool_prefetch` that the home should have."""
        self._process_policy.observe(*self.pool.process_totals)
        target = self._process_policy.target(interval_s=home.pace.interval_s, confirm_s=session.ack_buffer.confirm_s)
        wanted = max(0, target - self.pool.unfinished_in_processes)
        return home.credit.pool_received + wanted, min(wanted, target - self._processes)

    def _send_credit(self, stream: NodeStream, outstanding: int, prefetch: int = 0) -> None:
        stream.send(stream.credit.change(outstanding, prefetch=prefetch, slots=0 if self._draining else self._slots))

    def _state_slots(self) -> None:
        """Sends a changed number of slots, even if the credit stays the same."""
        if (home := self._home) is not None and home.credit.slots != self._slots:
            self._send_credit(home, home.credit.outstanding, min(home.credit.prefetch, home.credit.outstanding))

    def _target(self, session: Session, home: NodeStream) -> int:
        self._policy.observe(self.pool.finished - self.pool.failed, self.pool.occupied_s())
        return self._policy.target(
            interval_s=home.pace.interval_s, confirm_s=session.ack_buffer.confirm_s, in_blocks=session.has_own_starts
        )

    def _outstanding(self) -> int:
        return sum(stream.credit.outstanding for stream in self._streams if stream.usable)

    def _withdraw_credit(self) -> None:
        """Withdraws all unused credit from the nodes."""
        for stream in self._streams:
            if stream.usable and stream.credit.outstanding:
                self._send_credit(stream, 0)

    def _withdraw_surplus_credit(self) -> None:
        """Lowers the unused credit to the target. The home's credit goes first."""
        if self.session is None or self._home is None:
            return
        surplus = self.pool.unfinished + self._outstanding() - self._target(self.session, self._home)
        for stream in (self._home, *self._streams):
            credit = stream.credit
            if stream.usable and (count := min(surplus, credit.outstanding)) > 0:
                surplus -= count
                self._send_credit(stream, credit.outstanding - count, max(0, credit.prefetch - count))

    def _stop_prefetching(self) -> int:
        """Like `_release_prefetched`, and lets the target grow again from the number of slots."""
        self._policy.observe(self.pool.finished - self.pool.failed, self.pool.occupied_s())
        self._policy.reset()
        self._process_policy.observe(*self.pool.process_totals)
        self._process_policy.reset()
        return self._release_prefetched()

    def _release_prefetched(self) -> int:
        """Releases all unstarted executions, and returns their number.

        The credit is withdrawn first, or they would come back to this worker.
        """
        self._withdraw_credit()
        return 0 if self.session is None else self.session.release_unstarted()

    def _announce_new_handlers(self) -> None:
        """Reconnects all streams if handlers were added or the queues have changed since the last call.

        A node learns a worker's handlers and queues only from the Hello at the start of a stream.
        """
        self._has_slot_pool |= self._processes < self._slots and bool(self._handlers.process_names)
        if self._announced != (current := (len(self._handlers), self.queues, self._has_slot_pool)):
            self._announced = current
            self._reconnected_s = time.monotonic()
            # Withdraw the credit first, because a lease that is sent on a closing stream would never arrive.
            self._withdraw_credit()
            for stream in self._streams:
                stream.half_close()
            self._choose_home()

    def _unblocked(self, has_released: bool) -> None:
        """Grants the credit anew after a standby, because the nodes lease nothing until a stream sends a message."""
        if has_released:
            self._stop_prefetching()
        self._withdraw_credit()
        self._plan_exchange()

    def _standby_heartbeat(self, session: Session) -> worker_pb2.WorkerMessage:
        return session.new_heartbeat(draining=self._draining, warning=self.warning)

    async def _maintain(self) -> None:
        """Runs the periodic duties: heartbeats, resending results, dropping dead streams and adjusting the credit."""
        while True:
            await self._opened.wait()
            session = self.session
            if session is None:
                continue
            session.check_suspend()
            now_s = time.monotonic()
            if now_s >= session.stop_at_s:
                session.lapse()
            if now_s >= session.heartbeat_due_s(self._home.pace.interval_s if self._home else 0.0):
                self._send_heartbeat(session)
            session.ack_buffer.resend_overdue()
            self._probe_slow_streams(session, now_s)
            self._drop_silent_streams(session, now_s)
            for stream in self._streams:
                stream.warn_clients(session.heartbeat_interval_s)
            self._announce_new_handlers()
            if self._home is not None and self._outstanding() > 2 * self._target(session, self._home):
                # The target has dropped far below the unused credit, which was granted during a burst that is now over.
                self._withdraw_credit()
            self._plan_exchange()
            # Without a usable stream the heartbeat stays overdue. That must not cause a busy loop.
            if (wait_s := session.heartbeat_due_s() - now_s) <= 0:
                wait_s = session.heartbeat_timeout_s / 4
            if not session.lapsed:
                wait_s = min(wait_s, session.stop_at_s - now_s)
            await asyncio.sleep(max(min(wait_s, session.heartbeat_timeout_s), _MIN_SLEEP_S))

    def _send_heartbeat(self, session: Session) -> None:
        """Sends a heartbeat on the next stream, round-robin, preferring streams that have no heartbeat outstanding.

        Rotating the streams tests each of them regularly. If the session is close to expiry (`at_risk_from_s`) and no
        node responds, this aborts the streams instead, so that they reconnect.
        """
        streams = [stream for stream in self._streams if stream.usable]
        if self._missed_heartbeats >= _MAX_MISSED_HEARTBEATS and time.monotonic() >= session.at_risk_from_s:
            # The nodes may hang although their connections look healthy. HTTP/2 pings do not detect that, because a
            # load balancer responds to them on behalf of a hung node.
            logger.warning("no node responds to heartbeats: reconnecting")
            self._missed_heartbeats = 0
            for stream in streams:
                stream.abort()
        elif streams:
            self._missed_heartbeats += 1
            responsive = [stream for stream in streams if stream.heartbeat_pending_since_s is None] or streams
            self._heartbeat_cursor += 1
            self._send_heartbeat_on(session, responsive[self._heartbeat_cursor % len(responsive)])
        elif time.monotonic() >= session.at_risk_from_s:
            # No stream is usable. A half-closed stream waits for a node that is shutting down, and that node may hang.
            # Behind a load balancer, reconnecting to the same address can reach another node.
            for stream in self._streams:
                if stream.is_half_closed:
                    stream.abort()

    def _send_heartbeat_on(self, session: Session, stream: NodeStream) -> None:
        if stream.heartbeat_pending_since_s is None:
            stream.heartbeat_pending_since_s = time.monotonic()
        arriving = [one.fragments.token for one in self._streams if one.fragments.token]
        session.heartbeat(stream, draining=self._draining, warning=self.warning, arriving=arriving)

    def _probe_slow_streams(self, session: Session, now_s: float) -> None:
        """Sends an extra heartbeat on each stream that is slow to confirm results, to test whether it is alive.

        If that heartbeat gets no response either, the next one is due early and goes to another node.
        """
        for stream in self._streams:
            slow = session.ack_buffer.has_unconfirmed_on(
                stream, now_s - session.heartbeat_timeout_s - stream.pace.interval_s
            )
            if slow and stream.usable and stream.heartbeat_pending_since_s is None:
                self._send_heartbeat_on(session, stream)

    def _drop_silent_streams(self, session: Session, now_s: float) -> None:
        """Aborts each stream whose heartbeat is overdue although a later one on another stream was acknowledged."""
        for stream in self._streams:
            since_s = stream.heartbeat_pending_since_s
            if since_s is not None and self._standby.has_overlapped(since_s):
                # The response may wait unread.
                stream.note_response()
            elif since_s is not None and session.renewed_s > since_s and now_s - since_s > session.heartbeat_interval_s:
                logger.warning("node %d is not responding", stream.node, extra={"node": stream.node})
                stream.heartbeat_pending_since_s = None
                self._set_suspect(stream, is_suspect=True)
                stream.abort()

    def _release_long_waiting(self) -> None:
        if backlog := self.pool.awaiting_process:
            # These executions wait for a process, not for a slot, so request fewer. Keep enough credit for each process
            # to get its next execution.
            self._policy.lower(backlog, least=self.pool.running + self._processes)
        self.pool.skip_ramp()
        count = self._stop_prefetching()
        logger.debug("released %d executions: no handler slot or process became free in time", count)

    async def _say_goodbye(self, session: Session) -> None:
        """Waits for outstanding confirmations, then ends the session with Goodbye on one stream."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_CONFIRM_TIMEOUT_S):
                await session.ack_buffer.wait_confirmed()
                until_s = self._reconnected_s + _GOODBYE_TIMEOUT_S
                while self._home is None and time.monotonic() < until_s:  # noqa: ASYNC110 - only after a reconnect
                    await asyncio.sleep(_MIN_SLEEP_S)
        stream = self._choose_route(None)
        if stream is None or self.session is not session:
            return
        self._said_goodbye = True
        for other in self._streams:
            if other is not stream:
                self._stream_tasks[other].cancel()
        stream.send(worker_pb2.WorkerMessage(goodbye=worker_pb2.Goodbye(all_reported=session.all_reported)))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_GOODBYE_TIMEOUT_S):
                await stream.wait_ended()
