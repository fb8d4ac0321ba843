"""Simulated workers that follow worker.proto, with one session over streams to all nodes, and that can misbehave.

A worker may crash, stall, report twice, report late, and acknowledge executions that it never leased. It never starts a
handler after its session may have expired, because no cluster can defend against that.

At each start, a worker draws whether it sends paced exchanges through a home stream. If not, it divides its credit
among its streams and sends bare messages through any of them, as the protocol allows.
"""

import random
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial

from raftsched.model.retry import RETURNED_CLASS
from raftsched.v1 import worker_pb2
from tests.checker import Completion
from tests.sim.actors.handler_calls import HandlerCalls, result_of
from tests.sim.actors.handlers import ONCE, duration_us, outcome
from tests.sim.actors.worker_state import LeasedExecution, Result, Stream, executions_of, report_message
from tests.sim.checks.ledger import Ledger
from tests.sim.world.network import Network
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import MILLISECOND_US, SECOND_US, Timeline, Violation

QUEUE = "default"
# The number of concurrent handlers, and of further executions that the worker prefetches.
CONCURRENCY = 6
PREFETCH = 4
# Results are batched into one message for this long.
GATHER_US = 3 * MILLISECOND_US
RECONNECT_US = (100 * MILLISECOND_US, SECOND_US)
# A message that is not confirmed within this time is resent on another stream.
CONFIRM_US = 8 * SECOND_US
HELLO_US = 8 * SECOND_US
RELEASE_DROPPED_US = 3 * SECOND_US
# Handlers stop at most this long before the session may expire.
MARGIN_US = SECOND_US
# These parts of an exchange wait for the interval, and for at most LONGEST_PACE_US for earlier confirmations.
SLOT_POOL = worker_pb2.SlotPool(handlers=["flaky", ONCE], slots=CONCURRENCY - 1)
ROUTINE = ("ack", "fail", "started", "credit")
LONGEST_PACE_US = SECOND_US
# How often a worker that waits for a condition checks it.
POLL_US = 20 * MILLISECOND_US


class SimWorker:
    """A worker process. `wall_offset_ms` is the error of its clock, which affects only the times that it reports.

    `life` increases at every start and crash, so that callbacks of an earlier process can be dropped.
    """

    def __init__(
        self,
        number: int,
        *,
        nodes: list[SimNode],
        timeline: Timeline,
        network: Network,
        rng: random.Random,
        bare_fraction: float,
        ledger: Ledger,
        cluster_ms: Callable[[], int],
    ) -> None:
        self.number = number
        self.wall_offset_ms = 0
        self.misbehaves = self.is_up = self.is_stalled = False
        # Whether each attempt fails at once.
        self.is_broken = False
        # See `Settings.has_rare_calls`.
        self.makes_rare_calls = False
        # The access token, if any. See namespace_admin.py.
        self.token = ""
        # The namespace that the worker names instead of having a token for it.
        self.namespace = ""
        self.life = 0
        self._nodes = nodes
        self._timeline = timeline
        self._network = network
        self._rng = rng
        self._bare_fraction = bare_fraction
        self._uses_exchanges = False
        self._ledger = ledger
        self._cluster_ms = cluster_ms
        self._while_stalled: list[Callable[[], None]] = []
        self._handler_calls = HandlerCalls(
            number,
            nodes=nodes,
            timeline=timeline,
            network=network,
            rng=rng,
            ledger=ledger,
            cluster_ms=cluster_ms,
            guard=self._guard,
        )
        self._forget()

    def _forget(self) -> None:
        self.session = 0
        self._ttl_us = self._heartbeat_us = self._started_after_us = 0
        self._opening: Stream | None = None
        self._streams: dict[int, Stream] = {}
        self._waiting: list[LeasedExecution] = []
        self._running: list[LeasedExecution] = []
        self._unsent: list[Result] = []
        # The results that await confirmation, by the stream and the sequence number of their message.
        self._unconfirmed: dict[tuple[Stream, int], list[Result]] = {}
        self._claims: dict[tuple[Stream, int], list[tuple[int, int]]] = {}
        self._heartbeats: dict[int, int] = {}
        self._heartbeat = 0
        self._renewed_us = 0
        self._refused: set[tuple[int, int]] = set()
        # The attempts that have begun, and that have neither a confirmed outcome nor were ended by the cluster.
        self._unreported: set[LeasedExecution] = set()
        self._is_flush_due = self._is_draining = False
        self._past: list[tuple[int, int]] = []

    @property
    def _wall_ms(self) -> int:
        return self._timeline.true_ms + self.wall_offset_ms

    # --- process lifecycle ------------------------------------------------------------------------------------------

    def start(self) -> None:
        self.life += 1
        self._forget()
        self.is_up = True
        self._uses_exchanges = self._rng.random() >= self._bare_fraction
        self._timeline.note("worker starts", self.number)
        for node in self._nodes:
            self._soon(self._rng.randint(0, 50 * MILLISECOND_US), partial(self._connect, node))

    def crash(self) -> None:
        self._timeline.note("worker crashes", self.number)
        self.is_up = self.is_stalled = False
        self._while_stalled.clear()
        self.life += 1
        for stream in self._streams.values():
            stream.connection.shut(self.number)
        for leased in self._running:
            self._record(leased, ended_ms=None, succeeded=False)
        self._streams = {}
        self._running = []

    def _exit(self) -> None:
        """Ends the process, which its supervisor soon starts again."""
        self.crash()
        self._timeline.after(SECOND_US // 2, lambda: None if self.is_up else self.start())

    def drain(self, grace_us: int) -> None:
        """Restarts gracefully: releases what has not begun, gives the rest `grace_us` to finish, and says Goodbye."""
        self._timeline.note("worker drains", self.number)
        self._is_draining = True
        while self._waiting:
            self._release(self._waiting.pop())
        self._say_goodbye(self._timeline.now_us + grace_us)

    def _say_goodbye(self, latest_us: int) -> None:
        if self._unreported and self._timeline.now_us < latest_us:
            self._soon(POLL_US, partial(self._say_goodbye, latest_us))
            return
        self._stop_all()
        if stream := self._route():
            self._ledger.count("early goodbyes" if self._unreported else "goodbyes")
            self._send(stream, worker_pb2.WorkerMessage(goodbye={"all_reported": not self._unreported}))
        self._soon(SECOND_US, self._exit)

    def stall(self) -> None:
        self._timeline.note("worker stalls", self.number)
        self.is_stalled = True

    def resume(self) -> None:
        self._timeline.note("worker resumes", self.number)
        self.is_stalled = False
        waiting, self._while_stalled = self._while_stalled, []
        for call in waiting:
            call()

    def _guard(self) -> Callable[[Callable[[], None]], None]:
        """Returns a wrapper that drops a callback if the worker has crashed since, and defers it during a stall."""
        life = self.life
        return lambda call: self._run_or_defer(call) if self.life == life else None

    def _soon(self, delay_us: int, call: Callable[[], None]) -> None:
        """Schedules a callback. A crash drops it, and a stall defers it."""
        guard = self._guard()
        self._timeline.after(delay_us, lambda: guard(call))

    def _run_or_defer(self, call: Callable[[], None]) -> None:
        if self.is_stalled:
            life = self.life
            self._while_stalled.append(lambda: call() if self.life == life else None)
        else:
            call()

    # --- streams ----------------------------------------------------------------------------------------------------

    def _connect(self, node: SimNode) -> None:
        if node.number in self._streams:
            return
        again = partial(self._soon, self._rng.randint(*RECONNECT_US), partial(self._connect, node))
        if not node.is_responsive or not self._network.can_reach(self.number, node.number):
            again()
            return
        if not self.session and self._opening is not None:
            # Another stream is opening the session.
            again()
            return
        connection = self._network.open(self.number, node.number)
        stream = self._streams[node.number] = Stream(node, connection)
        life = self.life

        def message(data: bytes) -> None:
            if self.life == life:
                self._run_or_defer(lambda: self._take(stream, worker_pb2.ServerMessage.FromString(data)))

        def lost() -> None:
            if self.life == life:
                self._run_or_defer(lambda: self._lost(stream))

        connection.listen(self.number, message, lost)
        node.take_stream(connection, self.token)
        if not self.session:
            self._opening = stream
            self._opened_us = self._timeline.now_us
        name = self.token or f"w{self.number}@{self.namespace}".removesuffix("@")
        hello = worker_pb2.Hello(worker=name, session=self.session, queues=[QUEUE], served_namespace=self.namespace)
        if self.makes_rare_calls and self.session and node.number % 2 and not self.token:
            # Such a session's queues change with its streams.
            hello.queues.append("spare")
        hello.uses_exchanges = self._uses_exchanges
        if self._states_slots:
            hello.slot_pool.CopyFrom(SLOT_POOL)
        self._send(stream, worker_pb2.WorkerMessage(hello=hello))

        def no_welcome() -> None:
            if self._streams.get(node.number) is stream and not stream.is_ready:
                connection.shut(self.number)
                self._lost(stream)

        self._soon(HELLO_US, no_welcome)

    def reconnect(self) -> None:
        """Closes all streams. They open again with the same session, and with the current token."""
        for stream in list(self._streams.values()):
            stream.connection.shut(self.number)
            self._lost(stream)

    def _send(self, stream: Stream, message: worker_pb2.WorkerMessage) -> None:
        if not (self._uses_exchanges and stream.is_ready):
            self._ledger.count("bare messages" if stream.is_ready else "hellos")
            stream.connection.send(self.number, message.SerializeToString())
            return
        if message.HasField("credit"):
            stream.parts = [part for part in stream.parts if not part.HasField("credit")]
        stream.parts.append(message)
        if message.WhichOneof("message") in ROUTINE and not message.credit.withdraw:
            self._exchange_soon(stream)
        else:
            self._exchange(stream)

    def _exchange_soon(self, stream: Stream) -> None:
        if not stream.has_timer:
            stream.has_timer = True
            self._soon(GATHER_US, partial(self._exchange_when_due, stream))

    def _exchange_when_due(self, stream: Stream) -> None:
        if self._streams.get(stream.node.number) is not stream:
            return
        awaits_confirm = stream.interval_us and any(way[0] is stream for way in self._unconfirmed)
        due_us = stream.exchanged_us + (LONGEST_PACE_US if awaits_confirm else stream.interval_us)
        if (wait_us := due_us - self._timeline.now_us) > 0 and not self._is_draining:
            self._soon(min(wait_us, POLL_US), partial(self._exchange_when_due, stream))
        else:
            self._exchange(stream)
            stream.has_timer = False

    def _exchange(self, stream: Stream) -> None:
        """Sends everything that is ready for the stream as one message."""
        if stream is self._home():
            self._flush()
        if stream.parts:
            self._ledger.count("exchanges")
            message = worker_pb2.WorkerMessage(exchange={"messages": stream.parts})
            stream.parts, stream.exchanged_us = [], self._timeline.now_us
            stream.connection.send(self.number, message.SerializeToString())

    def _lost(self, stream: Stream) -> None:
        if self._streams.get(stream.node.number) is not stream:
            return
        del self._streams[stream.node.number]
        if self._opening is stream:
            self._opening = None
        for way in [way for way in self._unconfirmed if way[0] is stream]:
            self._send_again(self._unconfirmed.pop(way))
        for way in [way for way in self._claims if way[0] is stream]:
            del self._claims[way]
        self._grant_through_home()
        self._flush_soon()
        self._soon(self._rng.randint(*RECONNECT_US), partial(self._connect, stream.node))

    def _home(self) -> Stream | None:
        """Returns the stream for reports and credit. A worker without exchanges has none."""
        ready = [stream for _, stream in sorted(self._streams.items()) if stream.is_ready]
        return ready[self.session % len(ready)] if ready and self._uses_exchanges else None

    def _route(self, avoid: Stream | None = None) -> Stream | None:
        ready = [stream for stream in self._streams.values() if stream.is_ready]
        others = [stream for stream in ready if stream is not avoid]
        return self._rng.choice(others or ready) if ready else None

    def _take(self, stream: Stream, message: worker_pb2.ServerMessage) -> None:
        is_exchange = message.HasField("exchange")
        if self._streams.get(stream.node.number) is stream and is_exchange != (
            self._uses_exchanges and stream.is_ready
        ):
            raise Violation(f"worker {self.number} got a message in the wrong form: {message}")
        stream.interval_us = message.exchange.interval_ms * MILLISECOND_US
        for part in message.exchange.messages if is_exchange else [message]:
            self._take_part(stream, part)
        self._grant_through_home()

    def _take_part(self, stream: Stream, message: worker_pb2.ServerMessage) -> None:
        if self._streams.get(stream.node.number) is not stream:
            return
        kind = message.WhichOneof("message")
        if kind == "welcome":
            self._welcome(stream, message.welcome)
        elif kind == "lease_batch":
            self._leased(stream, message.lease_batch)
        elif kind == "confirm":
            self._confirmed(stream, message.confirm)
        elif kind == "renewed":
            sent_us = self._heartbeats.get(message.renewed.sequence)
            if sent_us is not None:
                self._renewed_us = max(self._renewed_us, sent_us)
        elif kind == "cancel_execution":
            self._cancel(stream, message.cancel_execution)
        elif kind == "session_lost":
            self._session_over()

    def _welcome(self, stream: Stream, welcome: worker_pb2.Welcome) -> None:
        if self._opening is stream:
            self._opening = None
            self.session = welcome.session
            self._ttl_us = welcome.session_ttl_ms * MILLISECOND_US
            self._heartbeat_us = welcome.heartbeat_interval_ms * MILLISECOND_US
            self._started_after_us = welcome.started_after_ms * MILLISECOND_US
            self._renewed_us = self._opened_us
            self._beat(welcome.session)
        elif welcome.session != self.session:
            stream.connection.shut(self.number)
            self._lost(stream)
            return
        stream.is_ready = True
        if not self._uses_exchanges:
            self._grant(stream)
        self._flush_soon()

    def _session_over(self) -> None:
        """Drops all leases of the lost session, and reconnects to open a new session."""
        if self._is_draining:
            self._exit()
            return
        self._ledger.count("lost sessions")
        self._timeline.note("session lost", self.number, self.session)
        for stream in list(self._streams.values()):
            stream.connection.shut(self.number)
        streams = list(self._streams.values())
        self._stop_all()
        self._forget()
        for stream in streams:
            self._soon(self._rng.randint(*RECONNECT_US), partial(self._connect, stream.node))

    # --- the session ------------------------------------------------------------------------------------------------

    @property
    def _may_run(self) -> bool:
        return self._timeline.now_us < self._renewed_us + self._ttl_us - min(self._ttl_us // 10, MARGIN_US)

    def _beat(self, session: int) -> None:
        """Sends a heartbeat that lists all leased tokens, and schedules the next heartbeat."""
        if self.session != session:
            return
        if not self._may_run:
            self._stop_all()
        stream = self._route()
        if stream is not None:
            self._heartbeat += 1
            self._heartbeats[self._heartbeat] = self._timeline.now_us
            draining = self._is_draining or session % 7 == 0
            beat = worker_pb2.Heartbeat(sequence=self._heartbeat, held_tokens=self._tokens(), draining=draining)
            beat.warning = "a bad line" if session % 5 == 0 and self._heartbeat % 8 < 4 else ""
            self._send(stream, worker_pb2.WorkerMessage(heartbeat=beat))
            self._heartbeats.pop(self._heartbeat - 64, None)
        self._soon(self._heartbeat_us, partial(self._beat, session))

    def _tokens(self) -> list[int]:
        results = [result for batch in self._unconfirmed.values() for result in batch] + self._unsent
        leased = [*self._waiting, *self._running, *(result.leased for result in results)]
        return sorted({item.token for item in leased})

    def _stop_all(self) -> None:
        """Stops all handlers. Later heartbeats omit their tokens, so the cluster leases the executions to others."""
        self._waiting.clear()
        for leased in list(self._running):
            self._end_run(leased, succeeded=False)

    def _grant(self, stream: Stream) -> None:
        """Tops up the stream's credit to an equal part of the worker's capacity."""
        share = max(1, (CONCURRENCY + PREFETCH) // len(self._nodes))
        if stream.load < share and not self._is_draining:
            stream.credit += share - stream.load
            stream.load = share
            self._send(stream, worker_pb2.WorkerMessage(credit=worker_pb2.Credit(total=stream.credit)))

    def _grant_through_home(self) -> None:
        """Asks the home for all that the worker has room for. While the home is quiet, other streams keep 1 each."""
        if (home := self._home()) is None or self._is_draining:
            return
        room = CONCURRENCY + PREFETCH - len(self._waiting) - len(self._running)
        others = [stream for stream in self._streams.values() if stream.is_ready and stream is not home]
        for stream in others:
            if stream.unused_credit > 1:
                self._set_credit(stream, 0)
            room -= stream.unused_credit
        for stream in others:
            if not home.interval_us and not stream.unused_credit and room > max(PREFETCH + 1, home.unused_credit):
                self._set_credit(stream, 1)
                room -= 1
        if room > home.unused_credit:
            self._set_credit(home, room, prefetch=min(room, PREFETCH))

    @property
    def _states_slots(self) -> bool:
        """Whether the worker states its slots and has a slot pool. Both are optional."""
        return self._uses_exchanges and (self.number + self.life) % 2 == 0

    def _set_credit(self, stream: Stream, unused: int, prefetch: int = 0) -> None:
        """Raises the stream's unused credit, or with 0 withdraws it."""
        stream.credit = stream.received + unused
        credit = worker_pb2.Credit(total=stream.credit, withdraw=not unused, prefetch=prefetch)
        if self._states_slots:
            credit.slots, credit.pool_total = CONCURRENCY, stream.pool_received + SLOT_POOL.slots
        self._send(stream, worker_pb2.WorkerMessage(credit=credit))

    def _leased(self, stream: Stream, batch: worker_pb2.LeaseBatch) -> None:
        if batch.known_kinds:
            self._ledger.count("batches with known kinds")
        executions = executions_of(batch, stream.kinds if self._uses_exchanges else [])
        decoded = {leased.execution: (leased.handler, leased.tenant) for leased in executions}
        self._ledger.leases.received(self.session, batch.token, decoded)
        stream.received += len(executions)
        if batch.is_pooled:
            self._ledger.count("batches for slot pools")
            stream.pool_received += len(executions)
        for leased in executions:
            execution = leased.execution
            self._ledger.granted.add((batch.token, execution))
            self._past.append((batch.token, execution))
            if self._is_draining:
                self._release(leased)
            elif (batch.token, execution) not in self._refused and self._may_run:
                self._waiting.append(leased)
        if not self._uses_exchanges:
            self._soon(0, partial(self._return_credit, stream, len(batch.execution_ids)))
        self._run_more()

    def _return_credit(self, stream: Stream, count: int) -> None:
        """Returns `count` credits to the stream, as soon as the worker has capacity for more executions."""
        if self._streams.get(stream.node.number) is not stream:
            return
        if len(self._waiting) + len(self._running) > CONCURRENCY + PREFETCH:
            self._soon(POLL_US, partial(self._return_credit, stream, count))
            return
        stream.load -= count
        self._grant(stream)

    def _cancel(self, stream: Stream, cancel: worker_pb2.CancelExecution) -> None:
        place = (cancel.token, cancel.execution_id)
        waiting = [leased for leased in self._waiting if (leased.token, leased.execution) == place]
        running = [leased for leased in self._running if (leased.token, leased.execution) == place]
        over = any(
            (result.leased.token, result.leased.execution) == place
            for result in [*self._unsent, *(result for batch in self._unconfirmed.values() for result in batch)]
        )
        for leased in waiting:
            self._waiting.remove(leased)
            # The cancel may never be committed, so the worker releases the execution that it will not run.
            self._soon(RELEASE_DROPPED_US if cancel.question else 0, partial(self._release, leased))
        if not running and not over:
            self._refused.add(place)
        if cancel.question:
            response = worker_pb2.CancelAnswer(question=cancel.question, begun=bool(running or over))
            self._send(stream, worker_pb2.WorkerMessage(cancel_answer=response))
        else:
            for leased in running:
                self._end_run(leased, succeeded=False)
                if cancel.reason == worker_pb2.CANCEL_REASON_REQUESTED:
                    # The worker still has the lease, so it reports the outcome.
                    self._report_soon(Result(leased, False, self._wall_ms, self._cluster_ms()))
                else:
                    self._unreported.discard(leased)
                    if cancel.awaits_stop:
                        self._release(leased)

    def _release(self, leased: LeasedExecution) -> None:
        stream = self._route()
        if stream is not None:
            message = worker_pb2.WorkerMessage()
            message.release.leases.add(token=leased.token, execution_ids=[leased.execution])
            self._send(stream, message)

    # --- handlers ---------------------------------------------------------------------------------------------------

    def _run_more(self) -> None:
        while self._waiting and len(self._running) < CONCURRENCY:
            leased = self._waiting.pop(0)
            if self._may_run:
                self._begin(leased)
        self._grant_through_home()

    def _begin(self, leased: LeasedExecution) -> None:
        leased.has_begun = True
        leased.started_ms = self._cluster_ms()
        leased.worker_started_ms = self._wall_ms
        self._running.append(leased)
        self._unreported.add(leased)
        self._ledger.begun.append(leased.execution)
        if self._ledger.payloads.setdefault(leased.execution, leased.payload) != leased.payload:
            raise Violation(
                f"execution {leased.execution} came with the payload {leased.payload}, and with another before"
            )
        self._timeline.note("runs", self.number, (leased.key, leased.execution, leased.token), show=False)
        if leased.upstreams:
            self._handler_calls.read_upstream(leased)
        if self.makes_rare_calls and leased.execution % 2:
            self._handler_calls.claim_start(leased)
        if self.makes_rare_calls and leased.execution % 32 == 5:
            self._handler_calls.put_and_read(leased)
        if self.makes_rare_calls and leased.execution % 32 == 21:
            self._handler_calls.write_and_read(leased)
        if leased.handler == ONCE:
            self._handler_calls.do_once(leased, partial(self._done_once, leased))
            return
        takes_us = MILLISECOND_US if self.is_broken else duration_us(leased.handler, self._rng)
        if takes_us > self._started_after_us:
            self._soon(self._started_after_us, partial(self._report_started, leased))
        self._soon(takes_us, partial(self._finish, leased))

    def _done_once(self, leased: LeasedExecution, is_done: bool) -> None:
        leased.is_done = is_done
        self._finish(leased)

    def _report_started(self, leased: LeasedExecution) -> None:
        stream = self._home() or self._route()
        if leased.is_over or stream is None:
            return
        started = worker_pb2.Started(started_ms=max(0, leased.worker_started_ms))
        started.leases.add(token=leased.token, execution_ids=[leased.execution])
        self._send(stream, worker_pb2.WorkerMessage(started=started))

    def _finish(self, leased: LeasedExecution) -> None:
        """Ends the handler with a result or an error."""
        if leased.is_over:
            return
        if not self._may_run:
            self._stop_all()
            return
        result = outcome(leased, self._rng, ended_ms=self._wall_ms, cluster_ms=self._cluster_ms())
        if self.is_broken:
            result.succeeded, result.error_class = False, "sim.Error"
        if result.succeeded:
            result.returned = result_of(leased.execution, leased.token)
        if result.cancels:
            self._ledger.cancels_asked.add(leased.execution)
        self._end_run(leased, succeeded=result.succeeded, snoozed=result.snoozes)
        self._report_soon(result)
        self._run_more()

    def _report_soon(self, result: Result) -> None:
        self._unsent.append(result)
        self._flush_soon()

    def _end_run(self, leased: LeasedExecution, *, succeeded: bool, snoozed: bool = False) -> None:
        leased.is_over = True
        self._running.remove(leased)
        self._soon(0, self._run_more)
        self._record(leased, ended_ms=self._cluster_ms(), succeeded=succeeded, snoozed=snoozed)

    def _record(self, leased: LeasedExecution, *, ended_ms: int | None, succeeded: bool, snoozed: bool = False) -> None:
        process = self.number * 1_000 + self.life
        self._ledger.runs.append(leased.run(process, ended_ms, succeeded=succeeded, snoozed=snoozed))

    # --- results ----------------------------------------------------------------------------------------------------

    def _flush_soon(self) -> None:
        if home := self._home():
            self._exchange_soon(home)
        elif not self._is_flush_due:
            self._is_flush_due = True
            self._soon(GATHER_US, self._flush)

    def _flush(self, avoid: Stream | None = None) -> None:
        self._is_flush_due = False
        stream = self._route(avoid) if avoid else self._home() or self._route()
        if stream is None or not self._unsent:
            # The results are flushed when the next stream becomes ready.
            return
        results, self._unsent = self._unsent, []
        for succeeded in (True, False):
            batch = [result for result in results if result.succeeded is succeeded]
            if batch:
                self._report(stream, batch)
                if self.misbehaves and self._rng.random() < 0.3:
                    self._report(self._route() or stream, [replace(result, is_copy=True) for result in batch])
        if self.misbehaves and self._rng.random() < 0.3:
            self._forge_acks(stream)

    def _report(self, stream: Stream, batch: list[Result]) -> None:
        stream.sequence += 1
        sequence = stream.sequence
        self._unconfirmed[stream, sequence] = batch
        self._send(stream, report_message(batch, sequence))

        def on_timeout() -> None:
            again = self._unconfirmed.pop((stream, sequence), None)
            if again is not None:
                self._send_again(again, avoid=stream)

        self._soon(CONFIRM_US, on_timeout)

    def _send_again(self, results: Iterable[Result], avoid: Stream | None = None) -> None:
        self._unsent.extend(result for result in results if not result.is_copy)
        if avoid is None:
            self._flush_soon()
        else:
            self._flush(avoid)

    def _forge_acks(self, stream: Stream) -> None:
        """Acknowledges executions under tokens that were never granted for them. The cluster must reject these."""
        if not self._past:
            return
        token, execution = self._rng.choice(self._past[-40:])
        claims = [(token + self._rng.choice((-1, 1, 1 << 16)), execution), (token, execution + 1_000_000)]
        claims = [claim for claim in claims if claim not in self._ledger.granted]
        stream.sequence += 1
        message = worker_pb2.WorkerMessage()
        message.ack.sequence = stream.sequence
        for token, execution in claims:
            message.ack.leases.add(token=token, execution_ids=[execution], started_ms=[1], ended_ms=[2])
        self._claims[stream, stream.sequence] = claims
        self._send(stream, message)

    def _confirmed(self, stream: Stream, confirm: worker_pb2.Confirm) -> None:
        stale = set(confirm.stale_execution_ids)
        claims = self._claims.pop((stream, confirm.sequence), None)
        if claims is not None:
            for token, execution in claims:
                if not confirm.retry and execution not in stale:
                    raise Violation(f"an ack of execution {execution} under the made-up token {token} was accepted")
            return
        results = self._unconfirmed.pop((stream, confirm.sequence), None)
        if results is None:
            return
        if confirm.retry:
            self._soon(self._rng.randint(10, 300) * MILLISECOND_US, partial(self._send_again, results))
            return
        for result in results:
            leased = result.leased
            self._unreported.discard(leased)
            if leased.execution in stale:
                self._ledger.count("stale results")
            elif result.succeeded:
                self._ledger.count("confirmed acks")
                self._ledger.results[leased.execution] = result.returned
                self._ledger.completions.append(
                    Completion(leased.key, leased.scheduled_for_ms, leased.execution, leased.token)
                )
            else:
                self._ledger.count("confirmed snoozes" if result.snoozes else "confirmed failures")
                if result.retry_after_ms and result.error_class != RETURNED_CLASS:
                    again_ms = result.cluster_ms + result.retry_after_ms
                    self._ledger.not_before_ms[leased.execution, leased.token] = again_ms
                if not result.snoozes:
                    self._ledger.failures.append((leased.execution, leased.token))
