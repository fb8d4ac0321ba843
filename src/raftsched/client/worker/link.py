"""A worker's side of the cluster: its streams to all nodes, its session over them, and the work it asks for."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Coroutine, Sequence
from typing import Any

import grpc

from raftsched.client.context import StopReason
from raftsched.client.dedup import HandlerCalls
from raftsched.client.errors import HandlersStuck, RaftschedError
from raftsched.client.worker.credit import CreditPolicy, lump, spread
from raftsched.client.worker.handlers import HandlerRegistry
from raftsched.client.worker.loop_watch import LoopWatch
from raftsched.client.worker.outbox import OutboxCounts, Route
from raftsched.client.worker.runners import RunnerPool
from raftsched.client.worker.session import Session
from raftsched.client.worker.stalls import StallWatch
from raftsched.client.worker.streams import NodeStream, SessionOver
from raftsched.client.worker.watcher import Running
from raftsched.v1 import worker_pb2

logger = logging.getLogger(__name__)

# Results that may wait for confirmation before no more work is asked for: without a quorum, they only pile up.
_MOST_UNCONFIRMED = 65_536
# A stream's credit is raised by at least a fourth of its share, or by whatever is free after so long.
_CREDIT_STEPS = 4
_CREDIT_WAIT_S = 0.02
# Work that has waited here for a handler slot or a process for so long is given back for others: handlers have become
# slower since it was asked for, or more of it than expected needs a process, and its run timeout counts.
_LONGEST_WAIT_S = 2.0
# Heartbeats in a row without any answer before all streams are opened anew. A count, unlike a time, does not blame
# the nodes for a pause of this process.
_MOST_UNANSWERED = 4
_SHORTEST_SLEEP_S = 0.005
_CLEANUP_TIMEOUT_S = 2.0
_CONFIRM_TIMEOUT_S = 10.0
_GOODBYE_TIMEOUT_S = 2.0
# A cluster of which no node has been connected for so long, and whose session is over, may have been replaced.
_CLUSTER_GONE_AFTER_S = 10.0


class Link:
    """Call `start` on the event loop, then `drain`. `failed` is set if the link cannot go on."""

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
        credentials: grpc.ChannelCredentials | None,
        token: str | None = None,
    ) -> None:
        self.session: Session | None = None
        # The cluster of the first node that welcomed this worker.
        self._cluster_id = ""
        # When a stream to that cluster last ended.
        self._connected_s = 0.0
        self.opening = asyncio.Lock()
        self.counts = OutboxCounts()
        self.failed: asyncio.Future[BaseException] = asyncio.get_running_loop().create_future()
        self.pool = RunnerPool(concurrency=concurrency, processes=processes, watcher=self)
        self._name = name
        self._queues = tuple(queues)
        self._handlers = handlers
        # The number of handlers at the last look, and when it last changed.
        self._handler_count = len(handlers)
        self._handlers_changed_s = 0.0
        self._slots = min(concurrency, processes) if handlers.all_in_processes else concurrency
        self._policy = CreditPolicy(concurrency=self._slots, limit=prefetch_limit)
        self._stalls = StallWatch(
            self.pool, slots=self._slots, withdraw_credit=self._withdraw_credit, give_back=self._give_back_unbegun
        )
        self._calls = HandlerCalls(addresses, credentials, token)
        self._streams = [NodeStream(address, self, credentials, token) for address in addresses]
        self._turn = 0
        self._heartbeat_turn = 0
        self._unanswered = 0
        self._draining = False
        # Goodbye has been said.
        self._left = False
        self._stream_tasks: dict[NodeStream, asyncio.Task[None]] = {}
        self._keeper: asyncio.Task[None] | None = None
        self._loop_watch: LoopWatch | None = None
        self._opened = asyncio.Event()
        self._credit_timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        self._stream_tasks = {stream: self._begin(stream.run()) for stream in self._streams}
        self._keeper = self._begin(self._keep())
        self._loop_watch = LoopWatch(self.pool, session=lambda: self.session, lapse=self._lapse)

    def _begin(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        task.add_done_callback(self._task_ended)
        return task

    def _task_ended(self, task: asyncio.Task[None]) -> None:
        """No task may end by itself: without it the worker would be only half alive."""
        error = None if task.cancelled() else task.exception()
        if error is not None and not self.failed.done():
            self.failed.set_result(error)

    async def drain(self, grace: Coroutine[Any, Any, None]) -> None:
        """Takes no more work, lets handlers run until `grace` returns, reports all results and says goodbye."""
        self._draining = True
        self._withdraw_credit()
        self._give_back_unbegun()
        if self.session is not None and self.pool.running:
            # Operators see at once that this worker drains.
            self._send_heartbeat(self.session)
        idle = asyncio.create_task(self.pool.wait_idle())
        enough = asyncio.create_task(grace)
        try:
            await asyncio.wait((idle, enough), return_when=asyncio.FIRST_COMPLETED)
        finally:
            idle.cancel()
            enough.cancel()
        left = self.pool.stop_all(StopReason.SHUTDOWN)
        if left:
            logger.warning("%d handlers did not end in time: they run again elsewhere", len(left))
            # Goodbye lets the next runs begin: not beside handlers that still clean up.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_CLEANUP_TIMEOUT_S):
                    await self.pool.wait_idle()
        if self.session is not None:
            await self._say_goodbye(self.session)

    async def close(self) -> None:
        """Ends everything at once."""
        self._draining = True
        if self._credit_timer is not None:
            self._credit_timer.cancel()
        tasks = [*self._stream_tasks.values()]
        if self._keeper is not None:
            tasks.append(self._keeper)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self.pool.close()
        self._stalls.close()
        if self._loop_watch is not None:
            self._loop_watch.close()
        await self._calls.close()
        if self.session is not None:
            self.session.outbox.close()

    # Calls from the streams.

    def hello(self) -> worker_pb2.Hello:
        return worker_pb2.Hello(
            worker=self._name,
            session=self.session.id if self.session else 0,
            queues=self._queues,
            handlers=self._handlers.wanted,
            cluster_id=self._cluster_id,
            sends_receipts=True,
        )

    def welcomed(self, stream: NodeStream, welcome: worker_pb2.Welcome, hello_s: float) -> None:
        if self.session is None:
            self.session = Session(
                welcome,
                opened_s=hello_s,
                handlers=self._handlers,
                pool=self.pool,
                choose_route=self._choose_route,
                on_flush=self._ask_for_work,
                counts=self.counts,
                calls=self._calls,
            )
            self._opened.set()
        elif welcome.session != self.session.id:
            raise SessionOver("the node welcomed another one")
        stream.session = self.session
        self._unanswered = 0
        # Later streams name this cluster. Otherwise a node of another cluster would end the session for all.
        self._cluster_id = welcome.cluster_id
        fields = {"session": welcome.session, "node": welcome.node, "node_address": stream.address}
        logger.info("connected to node %d, session %d", welcome.node, welcome.session, extra=fields)
        if hello_s < self._handlers_changed_s:
            stream.leave()
            return
        self.session.route_gained()
        if self.session.heartbeat_due_s() <= time.monotonic():
            self._beat(self.session, stream)
        self._ask_for_work()

    def received(self, stream: NodeStream, message: worker_pb2.ServerMessage) -> None:
        kind = message.WhichOneof("message")
        session = self.session
        if session is None or stream.session is not session or self._left:
            # The message is for a session that this worker has given up.
            return
        if kind == "session_lost":
            self._lose_session(session)
            raise SessionOver(message.session_lost.reason)
        if not message.confirm.retry:
            self._unanswered = 0
        if kind == "lease_batch":
            stream.heard()
            stream.credit.receive(len(message.lease_batch.execution_ids))
            if self._draining:
                session.give_back(message.lease_batch.token, message.lease_batch.execution_ids)
            else:
                session.take(message.lease_batch)
                self._stalls.update()
        elif kind == "confirm":
            if not message.confirm.retry:
                stream.confirmed()
            session.outbox.confirm(stream, message.confirm)
        elif kind == "renewed":
            self._heard(stream, session)
            session.renewed(stream, message.renewed.sequence)
        elif kind == "cancel_execution":
            session.cancel(stream, message.cancel_execution)
        elif kind == "drain":
            logger.info("node %d is going away", stream.node, extra={"node": stream.node})
            stream.leave()
            self._ask_for_work()

    def _heard(self, stream: NodeStream, session: Session) -> None:
        """A heartbeat is answered. After a time without any, that says nothing against the other streams."""
        stream.heard()
        if time.monotonic() - session.renewed_s > 2 * session.heartbeat_interval_s:
            for other in self._streams:
                other.excuse()

    def ended(self, stream: NodeStream) -> None:
        self._connected_s = time.monotonic()
        if self.session is not None:
            self.session.route_lost(stream)
            self._ask_for_work()

    def refused(self, stream: NodeStream, error: RaftschedError) -> None:
        logger.error("%s refuses this worker: %s", stream.address, error)
        if not self.failed.done():
            self.failed.set_result(error)

    def found_other_cluster(self, stream: NodeStream) -> None:
        """Handles a node of another cluster: a wrong address, or a cluster that was restored from a backup."""
        session = self.session
        is_held = session is not None and not session.lapsed
        is_gone = time.monotonic() - self._connected_s > _CLUSTER_GONE_AFTER_S
        if is_held or not is_gone or any(other.usable for other in self._streams):
            return
        logger.warning("no node of cluster %s is left: going over to that of %s", self._cluster_id, stream.address)
        self._cluster_id = ""
        if session is not None:
            self._lose_session(session)

    # Calls from the runners.

    @property
    def started_after_s(self) -> float:
        return self.session.started_after_s if self.session is not None else 0.0

    def report_started(self, running: Sequence[Running]) -> None:
        if self.session is None or not self.session.report_started(running):
            self.pool.report_again()

    def notice_sleep(self) -> None:
        if self.session is not None:
            self.session.notice_sleep()

    def all_stuck(self, handlers: str) -> None:
        if not self.failed.done():
            self.failed.set_result(
                HandlersStuck(
                    f"every handler slot is held by a handler that was stopped and does not end ({handlers}): give what"
                    " it waits for a timeout, or have it run in a process, which can be killed"
                )
            )

    def _choose_route(self, avoid: Route | None) -> NodeStream | None:
        """The usable stream with the least to write, by turns; another than `avoid` if there is one."""
        streams = [stream for stream in self._streams if stream.usable]
        others = [stream for stream in streams if stream is not avoid]
        candidates = others or streams
        if not candidates:
            return None
        self._turn += 1
        start = self._turn % len(candidates)
        return min(candidates[start:] + candidates[:start], key=lambda stream: stream.queued)

    def _lose_session(self, session: Session) -> None:
        self.session = None
        self._opened.clear()
        logger.error("session %d is lost: stopping its handlers", session.id, extra={"session": session.id})
        session.end()
        # All streams belong to that session; the first to connect again opens a new one.
        for stream in self._streams:
            stream.abort()

    def _lapse(self, session: Session) -> None:
        if session is self.session:
            session.lapse()

    def _ask_for_work(self) -> None:
        """Grants credit for the worker's free room: much of it at once, the rest a little later."""
        self._stalls.update()
        streams = sum(stream.usable for stream in self._streams)
        if streams and (least := lump(self._target(), slots=self._slots, streams=streams)):
            self._grant(least)
        elif streams and self._credit_timer is None and self._free_credit() > 0:
            self._grant(max(1, self._target() // (_CREDIT_STEPS * streams)))
            if self._free_credit() > 0:
                self._credit_timer = asyncio.get_running_loop().call_later(_CREDIT_WAIT_S, self._grant_rest)

    def _target(self) -> int:
        target = self._policy.target(self.pool.finished)
        return target if self._stalls.may_prefetch else self._slots

    def _outstanding(self) -> int:
        return sum(stream.credit.outstanding for stream in self._streams if stream.usable)

    def _withdraw_credit(self) -> None:
        """Takes all unused credit back from the nodes."""
        for stream in self._streams:
            if stream.usable and stream.credit.outstanding:
                stream.credit.granted = stream.credit.received
                credit = worker_pb2.Credit(total=stream.credit.granted, withdraw=True)
                stream.send(worker_pb2.WorkerMessage(credit=credit))

    def _give_back_unbegun(self) -> None:
        if self.session is not None:
            self.session.give_back_unbegun()

    def _name_new_handlers(self) -> None:
        """Connects anew when handlers were registered meanwhile: nodes learn of them through Hello."""
        if self._handler_count != len(self._handlers):
            self._handler_count, self._handlers_changed_s = len(self._handlers), time.monotonic()
            # A lease for a stream that is ending would reach nobody.
            self._withdraw_credit()
            for stream in self._streams:
                stream.leave()

    def _free_credit(self) -> int:
        session = self.session
        if session is None or session.lapsed or self._draining:
            return 0
        if session.outbox.is_backed_up or session.outbox.unconfirmed > _MOST_UNCONFIRMED:
            return 0
        free = self._target() - self.pool.unfinished - self._outstanding()
        # Each grant becomes a lease and a log entry, so a worker with work in stock saves its credit up.
        return 0 if self.pool.has_stock(free) else free

    def _grant_rest(self) -> None:
        self._credit_timer = None
        self._grant(1)

    def _grant(self, least: int) -> None:
        free = self._free_credit()
        streams = [stream for stream in self._streams if stream.usable]
        if free <= 0 or not streams:
            return
        raised = spread(free, [stream.credit for stream in streams], least=least)
        for stream in streams:
            if any(line is stream.credit for line in raised):
                message = worker_pb2.WorkerMessage()
                message.credit.total = stream.credit.granted
                stream.send(message)

    async def _keep(self) -> None:
        """Renews the session and watches over unconfirmed messages."""
        while True:
            await self._opened.wait()
            session = self.session
            if session is None:
                continue
            session.notice_sleep()
            now_s = time.monotonic()
            if now_s >= session.stop_at_s:
                session.lapse()
            if now_s >= session.heartbeat_due_s():
                self._send_heartbeat(session)
            session.outbox.repeat_overdue()
            self._probe_slow_streams(session, now_s)
            self._drop_silent_streams(session, now_s)
            self._give_back_what_waits(session)
            self._name_new_handlers()
            if self._outstanding() > 2 * self._target():
                # The credit of a burst that is over.
                self._withdraw_credit()
            self._ask_for_work()
            # Without any stream the heartbeat stays due.
            wait_s = max(session.heartbeat_due_s() - now_s, session.patience_s / 4)
            if not session.lapsed:
                wait_s = min(wait_s, session.stop_at_s - now_s)
            await asyncio.sleep(max(min(wait_s, session.patience_s), _SHORTEST_SLEEP_S))

    def _send_heartbeat(self, session: Session) -> None:
        """Uses each stream in turn, live ones first, so that each proves now and then that it is alive."""
        streams = [stream for stream in self._streams if stream.usable]
        if self._unanswered >= _MOST_UNANSWERED and time.monotonic() >= session.in_danger_at_s:
            # Pings do not show this: a load balancer answers them for a node that hangs.
            logger.warning("no node answers heartbeats: connecting anew")
            self._unanswered = 0
            for stream in streams:
                stream.abort()
        elif streams:
            self._unanswered += 1
            answering = [stream for stream in streams if stream.unanswered_since_s is None] or streams
            self._heartbeat_turn += 1
            self._beat(session, answering[self._heartbeat_turn % len(answering)])
        elif time.monotonic() >= session.in_danger_at_s:
            # A node may hang while it goes away. Behind a load balancer, the same address leads to other nodes.
            for stream in self._streams:
                if stream.is_leaving:
                    stream.abort()

    def _beat(self, session: Session, stream: NodeStream) -> None:
        if stream.unanswered_since_s is None:
            stream.unanswered_since_s = time.monotonic()
        session.heartbeat(stream, draining=self._draining)

    def _probe_slow_streams(self, session: Session, now_s: float) -> None:
        """A stream that is slow to confirm is asked for a sign of life before its turn."""
        for stream in self._streams:
            slow = session.outbox.waits_on(stream, now_s - session.patience_s)
            if slow and stream.usable and stream.unanswered_since_s is None:
                self._beat(session, stream)

    def _drop_silent_streams(self, session: Session, now_s: float) -> None:
        """A stream whose heartbeat has no answer, while a later one on another stream had, leads nowhere."""
        for stream in self._streams:
            since_s = stream.unanswered_since_s
            if since_s is not None and session.renewed_s > since_s and now_s - since_s > session.heartbeat_interval_s:
                logger.warning("node %d does not answer", stream.node, extra={"node": stream.node})
                stream.unanswered_since_s = None
                stream.abort()

    def _give_back_what_waits(self, session: Session) -> None:
        if self.pool.waiting_for_s() > _LONGEST_WAIT_S:
            count = session.give_back_unbegun()
            logger.info("gave back %d executions: no handler slot or process came free in time", count)

    async def _say_goodbye(self, session: Session) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_CONFIRM_TIMEOUT_S):
                await session.outbox.wait_confirmed()
        stream = self._choose_route(None)
        if stream is None or self.session is not session:
            return
        self._left = True
        for other in self._streams:
            if other is not stream:
                self._stream_tasks[other].cancel()
        stream.send(worker_pb2.WorkerMessage(goodbye=worker_pb2.Goodbye()))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_GOODBYE_TIMEOUT_S):
                await stream.wait_ended()
