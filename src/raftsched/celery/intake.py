"""Takes a job from its lease to Celery's pool, and reports how it has ended. It runs in the worker's main process.

    leased ─▶ RECEIVED ─▶ WAITING ─▶ CLAIMING ─▶ CLAIMED ─▶ RUNNING ─▶ ended
        └───▶ DELEGATED ───────────────────────────────────────────▶ ended

* RECEIVED: Celery has the message. It keeps it here for a rate limit, or if its clock has not reached the `eta` yet.
* WAITING: Celery wants to run the task, but no process is idle.
* CLAIMING: a process is idle, and the cluster is recording that the task begins, with the outcome of the previous one.
* CLAIMED: it has. If an earlier lease had claimed the task, it runs again only with `acks_late`.
* RUNNING: the pool has the task.
* DELEGATED: a custom consumer or a task's own `Strategy` has the message, and may be working on it. It counts as
  running, and ends when it is acknowledged or rejected. A strategy that passes it on makes it WAITING, as Celery's own
  does for task protocol 1, whose headers name no task.

The lease lasts until the task has ended, whatever `acks_late` says. The helper leases quick tasks ahead, and passes
each on when a slot becomes free. So a slow task holds up no others, and one commit lies between two tasks of a process.
"""

import contextlib
import logging
import select
import socket
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum, auto
from functools import partial
from typing import Any

from celery import signals
from celery.exceptions import NotRegistered, Reject, WorkerShutdown
from celery.platforms import EX_FAILURE

from raftsched.celery import helper, internals, messages, protocol, revokes
from raftsched.celery.beat.entries import PlainEntries, options_for_entries
from raftsched.celery.broker import TASK_PATIENCE_S, Broker
from raftsched.celery.failures import failure
from raftsched.celery.helper import Helper
from raftsched.celery.internals import Request, Watch, WorkerConsumer
from raftsched.celery.messages import Message
from raftsched.celery.options import handler_of
from raftsched.celery.protocol import CANCELLED, READ_WITHIN_S, RETURNED, SUCCEEDED, Call, End, Lease, Outcome, Setup
from raftsched.client import ReceivedBroadcasts
from raftsched.client.worker.session_records import Record, create_blank_anywhere
from raftsched.model.celery_tasks import revoke_key

logger = logging.getLogger(__name__)

# A task that finds no slot for this long goes back to the cluster, for another worker.
_LONGEST_WAIT_S = 0.5
# The most messages in the stages RECEIVED and DELEGATED. For tasks, `worker_prefetch_multiplier` sets a lower limit.
_MAX_RECEIVED = 10_000
_MAX_REMEMBERED = 10_000
# A helper that dies sooner than this after its start would do so again, so the worker ends.
_SHORTEST_HELPER_LIFE_S = 2.0


class Stage(Enum):
    RECEIVED = auto()
    WAITING = auto()
    CLAIMING = auto()
    CLAIMED = auto()
    RUNNING = auto()
    DELEGATED = auto()


# The stages in which other code has the message, and those in which a task may be doing its work.
_WITH_CELERY = (Stage.RECEIVED, Stage.DELEGATED)
_BEGUN = (Stage.RUNNING, Stage.DELEGATED)


@dataclass(slots=True, eq=False)
class Delivery:
    """One job in this worker."""

    # The latest lease, and whether it is still valid. A claimed task goes on without one, as it would on other brokers.
    lease: Lease
    message: Message
    is_last_attempt: bool
    # The key of its start record.
    start_key: str
    is_leased: bool = True
    stage: Stage = Stage.RECEIVED
    # When it has reached its stage, by the monotonic clock.
    since_s: float = field(default_factory=time.monotonic)
    # Both are set from the stage WAITING on.
    request: Request = None
    watch: Watch | None = None
    # The first outcome counts. Any thread may set it, and `reported_under` is the lease that it was sent for.
    outcome: Outcome | None = None
    reported_under: Lease | None = None

    @property
    def tag(self) -> object:
        """The delivery tag by which Celery knows it: its first lease."""
        return self.message["properties"]["delivery_tag"]

    @property
    def task_name(self) -> str:
        return str(self.message["headers"].get("task"))

    @property
    def identity(self) -> tuple[int, str]:
        """The execution's id is not enough, because a cluster that was restored from a backup uses it again."""
        return self.lease[0], str(self.message["headers"].get("id"))


class Intake:
    """The deliveries of one Celery worker.

    Only the worker's main loop changes them. Celery's timer and pool may run on other threads, which `_post` their
    work. The exception is `_end`, which reports at once, because the main loop no longer runs during a shutdown.

    Invariant: no task is passed to the pool unless its claim is on a majority's disks, and a slot is free.

    Invariant: a claim is made only for a free slot, and after the `end` that has freed it.
    """

    def __init__(self, consumer: WorkerConsumer) -> None:
        self._consumer = consumer
        self._to_pool = internals.intercept_requests(consumer, partial(self._post, self._on_request))
        internals.watch_decode_errors(consumer, self._on_refused)
        internals.send_callbacks_once(consumer.app)
        # The connection's transport, between `attach` and `detach`. The helper lives until `close`.
        self._transport: Any = None
        self._helper: Helper | None = None
        # When the helper was started, and when its calls were last read. Both processes have the same monotonic clock.
        self._helper_started_s = self._read_s = 0.0
        self._hub: Any = None
        self.is_serving = False
        # The pool's slots at the latest `_advance`.
        self._slots = 0
        # Both are set by the first `attach`.
        self._broker: Broker
        self._entries: PlainEntries
        # Every delivery is in each of these: by its tag, by its execution's id, and in the order in which it has
        # reached its stage.
        self._by_tag: dict[object, Delivery] = {}
        self._by_execution: dict[int, Delivery] = {}
        self._stages: dict[Stage, dict[Delivery, None]] = {stage: {} for stage in Stage}
        # How many of them have lost their lease, and how many are messages for other consumers.
        self._unleased = self._not_tasks = 0
        # The latest final outcomes, by identity. If a session is lost before the cluster has confirmed one, the job may
        # come back to this worker. They hold only for one cluster: a restored one may lack a task's result and sends.
        self._cluster_id = ""
        self._remembered: OrderedDict[tuple[int, str], Outcome] = OrderedDict()
        # What a new helper needs to take over from one that has died: the session's Welcome and queues, and the
        # outcomes that the cluster may not have yet.
        self._welcome = b""
        self._session_queues: tuple[str, ...] = ()
        self._unconfirmed: dict[Lease, Outcome] = {}
        # The pool's processes are forked later, and inherit the lock on this record.
        self._record = _blank_record()
        # The parts of a large body whose job the helper has yet to pass on.
        self._parts: dict[Lease, list[bytes]] = {}
        # Work for the main loop, and the sockets that wake it.
        self._posted: deque[Callable[[], None]] = deque()
        self._wake_reader, self._wake_writer = socket.socketpair()
        self._is_woken = False
        # The calls to the helper that the current turn of the main loop has made, and the latest `serve` and `listen`.
        self._calls: list[Call] = []
        self._served: Call = ()
        self._topics: tuple[str, ...] = ()
        # Celery's names of the queues, by the cluster's. Only those with a consumer.
        self._queues: dict[str, str] = {}
        self._receivers = (
            (signals.task_revoked, self._on_revoked),
            (signals.task_unknown, self._on_unknown),
            (signals.task_rejected, self._on_refused),
        )
        for signal, receiver in self._receivers:
            signal.connect(receiver, weak=False, dispatch_uid=id(self))

    # --- the worker's life ---

    def attach(self, transport: Any) -> None:
        """Begins to serve the consumers of a new connection."""
        self._transport, self._broker, transport.feed = transport, transport.broker, self
        if self._helper is None:
            self._entries = PlainEntries(self._consumer.app, options_for_entries(self._consumer.app, self._broker))
            self._entries.announce()
            self._start_helper()
        # At a reconnect, Celery drops the requests that its pool has not accepted yet.
        self._return(one for one in self._stages[Stage.RUNNING] if not internals.has_started(one.request))
        # The messages of the earlier connection can no longer be acknowledged.
        self._return(self._stages[Stage.DELEGATED])
        self._topics = ()
        self._calls.append(("take_ticks", True))
        self.consumers_changed()

    def register(self, hub: Any) -> None:
        """Joins Celery's event loop. A worker without one calls `drain` instead."""
        assert self._helper is not None
        self._hub = hub
        hub.add_reader(self._helper.fileno(), self._on_readable)
        hub.add_reader(self._wake_reader.fileno(), self._on_woken)
        hub.on_tick.add(self._watch_slots)

    def detach(self) -> None:
        """Stops leasing, and returns every job that is not running. The transport still passes on acknowledgements."""
        if self._transport is None:
            return
        self._transport = None
        self._queues = {}
        if self._hub is not None:
            self._hub.on_tick.discard(self._watch_slots)
        self._run_posted()
        self._return(one for one in self._by_tag.values() if one.stage not in _BEGUN)
        self._calls.append(("take_ticks", False))
        self._call_helper(concurrency=0)

    def close(self) -> None:
        self.detach()
        for signal, _ in self._receivers:
            signal.disconnect(dispatch_uid=id(self))
        self._run_posted()
        status = 1 if self._helper is None else self._close_helper()
        if status and (self._unconfirmed or self._by_tag):
            # The helper has died, perhaps during the shutdown, when the main loop no longer watches it.
            self._start_helper()
            self._close_helper()
        if self._record is not None:
            # This removes only a blank record. The helper has renamed any other, and removed it if that is safe.
            with contextlib.suppress(OSError):
                self._record.remove()
            self._record.unlock()
        if self._hub is not None:
            self._hub.remove(self._wake_reader.fileno())
        self._is_woken = True
        self._wake_reader.close()
        self._wake_writer.close()

    def _close_helper(self) -> int:
        if not internals.is_cold_shutdown():
            # The pool has reported every start by now. It drops the requests for which it had no process yet.
            dropped = [one for one in self._stages[Stage.RUNNING] if not internals.has_started(one.request)]
            self._calls += [("start", one.lease, False) for one in dropped]
        self._call_helper(concurrency=0)
        assert self._helper is not None
        # Without its outcome, a task that has ended during an outage would be reported as lost, or run again.
        until_s = time.monotonic() + min(TASK_PATIENCE_S, self._broker.options.visibility_timeout)
        self._helper.finish(lambda: time.monotonic() < until_s and not internals.is_cold_shutdown())
        return self._stop_helper()

    def _start_helper(self) -> None:
        record = None if self._record is None else (str(self._record.path), self._record.descriptor)
        setup = Setup(self._consumer.hostname, not self._consumer.app.conf.get("worker_disable_prefetch"), record)
        self._helper = self._broker.helper = Helper(self._broker.options, setup)
        self._helper.call("tasks", {handler_of(name) for name in self._consumer.app.tasks})
        self._helper.call("schedule", self._entries.names, self._entries.schedules)
        self._helper_started_s, self._served, self._topics = time.monotonic(), (), ()
        if self._welcome:
            self._resume(self._helper)

    def _resume(self, new: Helper) -> None:
        """Lets a new helper take over the session. The cluster keeps the running tasks' leases for the grace time."""
        leased = [one for one in self._by_tag.values() if one.is_leased]
        leases = list({*self._unconfirmed, *(one.lease for one in leased)})
        new.call("resume", self._welcome, self._session_queues, leases)
        # From here on, the helper accepts the outcomes that other threads send.
        outcomes = self._unconfirmed | {one.lease: one.outcome for one in leased if one.outcome is not None}
        calls: list[Call] = [("start", one.lease, True) for one in leased if one.stage in _BEGUN]
        calls += [("start", lease, True) for lease in self._unconfirmed]
        calls += [("end", lease, outcome) for lease, outcome in outcomes.items()]
        calls += [_claim_call(one) for one in leased if one.stage in (Stage.CLAIMING, Stage.CLAIMED)]
        new.call_all(calls)

    def _stop_helper(self) -> int:
        assert self._helper is not None
        if self._hub is not None:
            self._hub.remove(self._helper.fileno())
        status, self._helper, self._parts = self._helper.close(), None, {}
        return status

    def _replace_helper(self) -> None:
        status = self._stop_helper()
        if time.monotonic() - self._helper_started_s < _SHORTEST_HELPER_LIFE_S:
            self._on_failed(f"its helper process has ended with the status {status}")
        logger.error("the helper process has ended with the status %d: starting another", status)
        self._start_helper()
        if self._hub is not None:
            self.register(self._hub)
        self.consumers_changed()

    # --- the transport's Feed ---

    def consumers_changed(self) -> None:
        if (transport := self._transport) is None:
            return
        self._queues = {self._broker.options.queue(name): name for name in transport.job_queues}
        self._session_queues = tuple(self._queues) or self._session_queues
        if self._topics != transport.listener.topics:
            self._topics = transport.listener.topics
            self._calls.append(("listen", self._topics, transport.listener.cursor))
        self._wake()

    def acknowledged(self, delivery_tag: object) -> None:
        self._post_settlement(delivery_tag, SUCCEEDED)

    def rejected(self, delivery_tag: object, *, requeue: bool) -> None:
        refusal = failure(End.DEAD_LETTER, Reject("the consumer has rejected the message"))
        self._post_settlement(delivery_tag, Outcome(End.REQUEUED, "requeued by its consumer") if requeue else refusal)

    def _post_settlement(self, delivery_tag: object, outcome: Outcome) -> None:
        """Ends a message that has not reached the pool, on the main loop's next turn.

        The delay lets `_on_revoked` come first: Celery acknowledges a revoked task before it sends `task_revoked`.
        """
        if (delivery := self._by_tag.get(delivery_tag)) is not None and delivery.stage in _WITH_CELERY:
            self._post(self._end, delivery, outcome)

    def drain(self, timeout_s: float | None) -> None:
        assert self._helper is not None
        from_helper, wake = self._helper.fileno(), self._wake_reader.fileno()
        readable, _, _ = select.select([from_helper, wake], [], [], timeout_s)
        if not readable:
            raise TimeoutError
        if wake in readable:
            self._on_woken()
        if from_helper in readable:
            self._on_readable()

    # --- the main loop ---

    def _post(self, work: Callable[..., None], *args: object) -> None:
        self._posted.append(partial(work, *args))
        self._wake()

    def _wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            self._wake_writer.send(b"\0")

    def _on_woken(self) -> None:
        self._wake_reader.recv(4_096)
        self._is_woken = False
        self._run_posted()
        self._advance()

    def _watch_slots(self) -> None:
        """Runs at each turn of Celery's event loop, since no signal says that a new process is ready."""
        if internals.pool_slots(self._consumer) != self._slots:
            self._wake()

    def _run_posted(self) -> None:
        while self._posted:
            self._posted.popleft()()

    def _on_readable(self) -> None:
        assert self._helper is not None
        if (calls := self._helper.read()) is None:
            self._replace_helper()
            return
        if leases := [call[1] for call in calls if call[0] == "leased"]:
            self._helper.call("read", leases)
        self._read_s = time.monotonic()
        # This turn runs the work that the calls post, so that work needs no turn of its own.
        self._is_woken = True
        try:
            for name, *args in calls:
                getattr(self, f"_on_{name}")(*args)
        finally:
            self._is_woken = False
        self._run_posted()
        self._advance()

    def _advance(self) -> None:
        """Starts and claims what the pool has room for, and tells the helper how many jobs to pass on."""
        consumer, stages, self.is_serving = self._consumer, self._stages, True
        most_slots = internals.most_slots(consumer)
        taken = len(stages[Stage.CLAIMING]) + len(stages[Stage.CLAIMED]) + len(stages[Stage.RUNNING])
        if internals.pool_size(consumer) < min(most_slots, taken + len(stages[Stage.WAITING])):
            internals.grow_pool(consumer)
        slots = self._slots = internals.pool_slots(consumer)
        starting = []
        while stages[Stage.CLAIMED] and len(stages[Stage.RUNNING]) < slots:
            starting.append(delivery := next(iter(stages[Stage.CLAIMED])))
            self._move(delivery, Stage.RUNNING)
            self._calls.append(("start", delivery.lease, True))
        for _ in range(min(len(stages[Stage.WAITING]), slots - taken)):
            self._move(delivery := next(iter(stages[Stage.WAITING])), Stage.CLAIMING)
            self._calls.append(_claim_call(delivery))
        prefetch = most_slots * consumer.prefetch_multiplier or _MAX_RECEIVED
        kept = min(sum(len(stages[stage]) for stage in _WITH_CELERY), prefetch + self._not_tasks, _MAX_RECEIVED)
        self._call_helper(concurrency=max(0, most_slots + kept - self._unleased))
        for delivery in starting:
            self._to_pool(delivery.request)

    def _call_helper(self, concurrency: int) -> None:
        """Sends the calls of this turn."""
        if (serve := ("serve", tuple(self._queues), concurrency)) != self._served:
            self._served = serve
            # It precedes the outcomes, so that a returned job does not come straight back.
            self._calls.insert(0, serve)
        calls, self._calls = self._calls, []
        if calls and self._helper is not None:
            self._helper.call_all(calls)

    def _move(self, delivery: Delivery, stage: Stage) -> None:
        del self._stages[delivery.stage][delivery]
        delivery.stage, delivery.since_s = stage, time.monotonic()
        self._stages[stage][delivery] = None

    def _current(self, lease: Lease) -> Delivery | None:
        delivery = self._by_execution.get(lease[0])
        return delivery if delivery is not None and delivery.lease == lease and delivery.outcome is None else None

    # --- the helper's calls ---

    def _on_session(self, welcome: bytes, cluster_id: str) -> None:
        if cluster_id != self._cluster_id:
            self._remembered.clear()
        self._welcome, self._cluster_id = welcome, cluster_id

    def _on_part(self, lease: Lease, data: bytes | None) -> None:
        if data is None:
            self._parts.pop(lease, None)
        else:
            self._parts.setdefault(lease, []).append(data)

    def _on_leased(
        self,
        lease: Lease,
        queue: str,
        payload: bytes,
        scheduled_for: datetime,
        attempts_left: int,
        start_key: str,
        sent_s: float,
    ) -> None:
        try:
            message = messages.decode(payload, self._parts.pop(lease, ()))
            delivery = Delivery(lease, message, not attempts_left, start_key)
            messages.limit_eta(delivery.message, scheduled_for)
        except ValueError as error:
            self._report(lease, failure(End.DEAD_LETTER, error))
            return
        self._run_posted()
        if (earlier := self._by_execution.get(lease[0])) is not None and earlier.stage not in (Stage.CLAIMED, *_BEGUN):
            # The cluster has taken the earlier lease back, as it does in an outage unless the start is claimed.
            self._return([earlier])
        if self._read_s - sent_s > READ_WITHIN_S:
            # The helper may have taken the job back by now.
            self._report(lease, RETURNED)
        elif (earlier := self._by_execution.get(lease[0])) is not None and earlier.identity == delivery.identity:
            self._adopt(earlier, lease)
        elif (outcome := self._remembered.get(delivery.identity)) is not None:
            self._report(lease, outcome)
        elif queue not in self._queues or earlier is not None:
            self._report(lease, RETURNED)
        else:
            is_task = "task" in delivery.message["headers"]
            if not is_task or internals.has_own_strategy(self._consumer.app, delivery.task_name):
                delivery.stage = Stage.DELEGATED
                self._calls.append(("start", lease, True))
            self._by_tag[lease] = self._by_execution[lease[0]] = delivery
            self._stages[delivery.stage][delivery] = None
            self._not_tasks += not is_task
            self._deliver(delivery, self._queues[queue])

    def _deliver(self, delivery: Delivery, queue: str) -> None:
        try:
            if protocol.REQUEUES_FIELD in delivery.message:
                delivery.message["properties"].setdefault("delivery_info", {})["redelivered"] = True
            self._transport.deliver(queue, delivery.message, delivery.lease)
        except Exception as error:
            # Celery would end with this error, and so would each worker that leases the job next.
            logger.exception("Celery cannot accept the execution %d", delivery.lease[0])
            self._end(delivery, failure(End.RETRIED, error))

    def _adopt(self, delivery: Delivery, lease: Lease) -> None:
        """Continues a task under a new lease. It has lost the earlier one, for example in a network partition."""
        self._unleased -= not delivery.is_leased
        delivery.lease, delivery.is_leased = lease, True
        self._calls.append(("start", lease, True))

    def _on_claimed(self, lease: Lease, is_first: bool, revoke: bytes | None) -> None:
        """Decides whether a task may run. `is_first` is false if an earlier lease has begun the task."""
        if (delivery := self._current(lease)) is None or delivery.stage is not Stage.CLAIMING:
            return
        request = delivery.request
        if revokes.applies(revoke, delivery.message):
            self._conclude(delivery, partial(internals.discard_as_revoked, request))
        elif not is_first:
            self._conclude(delivery, partial(_settle_earlier_run, delivery))
        if delivery.outcome is None:
            delivery.watch = Watch(request, partial(self._end, delivery))
            self._move(delivery, Stage.CLAIMED)

    def _conclude(self, delivery: Delivery, decide: Callable[[], Outcome | None]) -> None:
        """Ends a task if `decide` returns an outcome. If the result backend fails, a later attempt decides again."""
        try:
            outcome = decide()
        except Exception as error:
            logger.exception("the state of the task %s cannot be stored", delivery.request.id)
            outcome = failure(End.RETRIED, error)
        if outcome is not None:
            self._end(delivery, outcome)

    def _on_lost(self, lease: Lease) -> None:
        if (delivery := self._current(lease)) is None or not delivery.is_leased:
            return
        delivery.is_leased = False
        self._unleased += 1
        if delivery.stage is Stage.DELEGATED:
            return
        may_run_elsewhere = delivery.stage not in (Stage.CLAIMED, Stage.RUNNING) or delivery.request.task.acks_late
        if may_run_elsewhere and delivery.stage is not Stage.RUNNING:
            self._return([delivery])
        elif may_run_elsewhere and _cancels_on_loss(self._consumer):
            self._interrupt(delivery, delivery.request.cancel)

    def _on_cancelled(self, lease: Lease) -> None:
        """Treats an operator's cancel like `revoke(terminate=True)`."""
        if (delivery := self._current(lease)) is None:
            return
        if delivery.stage is Stage.RUNNING:
            self._interrupt(delivery, delivery.request.terminate)
        elif delivery.stage in _WITH_CELERY:
            self._end(delivery, CANCELLED)
        else:
            self._conclude(delivery, partial(internals.discard_as_revoked, delivery.request))

    def _interrupt(self, delivery: Delivery, kill: Callable[[object], None]) -> None:
        try:
            kill(self._consumer.pool)
        except NotImplementedError:
            logger.warning("the task %s runs on, because this pool cannot stop a task", delivery.request.id)

    def _on_heard(self, received: ReceivedBroadcasts) -> None:
        if (transport := self._transport) is not None:
            transport.listener.accept(received)
            while transport.deliver_broadcast():
                pass

    def _on_due(self, job: str, tick: str) -> None:
        """Sends the task of a tick. The reply goes out at once, because the solo pool may run a task in this turn."""
        assert self._helper is not None
        self._helper.call("sent", job, tick, self._entries.send(job, tick))

    def _on_tick(self, tokens: set[int]) -> None:
        """Forgets the confirmed outcomes, and returns the tasks that have waited too long for a slot of a full pool."""
        self._unconfirmed = {lease: outcome for lease, outcome in self._unconfirmed.items() if lease[1] in tokens}
        if len(self._stages[Stage.RUNNING]) >= internals.pool_size(self._consumer):
            before_s = time.monotonic() - _LONGEST_WAIT_S
            waiting = (*self._stages[Stage.WAITING], *self._stages[Stage.CLAIMED])
            late = [one for one in waiting if one.since_s < before_s and one.is_leased]
            # A task with a rate limit has used its token. If it went back, a busy pool would starve it.
            self._return(one for one in late if not internals.has_rate_limit(self._consumer, one.task_name))

    _on_log = staticmethod(helper.log)

    def _on_failed(self, reason: str) -> None:
        logger.critical("the worker cannot use its cluster: %s", reason)
        raise WorkerShutdown(EX_FAILURE)

    # --- Celery's calls ---

    def _on_request(self, request: Request) -> None:
        delivery = self._by_tag.get(request.message.delivery_tag)
        if delivery is None or delivery.outcome is not None:
            internals.forget(request)
        else:
            if delivery.stage is Stage.DELEGATED:
                self._calls.append(("start", delivery.lease, False))
            delivery.request = request
            self._move(delivery, Stage.WAITING)

    def _on_revoked(self, request: object, **_signal: object) -> None:
        if (delivery := self._by_tag.get(internals.delivery_tag_of(request))) is not None:
            self._end(delivery, CANCELLED)

    def _on_unknown(self, message: Any, name: str, **_signal: object) -> None:
        self._on_refused(message, NotRegistered(name))

    def _on_refused(self, message: Any, exc: BaseException | None, **_signal: object) -> None:
        if exc is not None and (delivery := self._by_tag.get(message.delivery_tag)) is not None:
            self._end(delivery, failure(End.DEAD_LETTER, exc))

    # --- the end of a delivery ---

    def _end(self, delivery: Delivery, outcome: Outcome) -> None:
        """Reports the delivery's outcome, unless it has one already. Any thread may call this."""
        if delivery.outcome is None:
            delivery.outcome, delivery.reported_under = outcome, delivery.lease
            if (current := self._helper) is not None:
                current.call("end", delivery.reported_under, outcome)
            self._post(self._remove, delivery)

    def _report(self, lease: Lease, outcome: Outcome) -> None:
        self._unconfirmed[lease] = outcome
        self._calls.append(("end", lease, outcome))

    def _return(self, deliveries: Iterable[Delivery]) -> None:
        """Gives jobs back to the cluster, without using up an attempt."""
        for delivery in [one for one in deliveries if one.outcome is None]:
            delivery.outcome = RETURNED
            self._remove(delivery)

    def _remove(self, delivery: Delivery) -> None:
        outcome = delivery.outcome
        assert outcome is not None
        self._unconfirmed[delivery.lease] = outcome
        if delivery.reported_under != delivery.lease:
            self._report(delivery.lease, outcome)
        del self._by_tag[delivery.tag], self._by_execution[delivery.lease[0]]
        del self._stages[delivery.stage][delivery]
        self._unleased -= not delivery.is_leased
        self._not_tasks -= "task" not in delivery.message["headers"]
        if delivery.watch is not None:
            delivery.watch.close()
            delivery.watch = None
        if delivery.stage in _WITH_CELERY:
            internals.forget_throttled(self._consumer, delivery.task_name, delivery.tag)
        elif delivery.stage is not Stage.RUNNING:
            internals.forget(delivery.request)
        if outcome.end not in (End.RETRIED, End.RETURNED, End.POSTPONED, End.REQUEUED):
            self._remembered[delivery.identity] = outcome
            if len(self._remembered) > _MAX_REMEMBERED:
                self._remembered.popitem(last=False)


def _settle_earlier_run(delivery: Delivery) -> Outcome | None:
    """Returns the outcome of a task that an earlier lease has begun, or None if the task runs again."""
    request = delivery.request
    internals.mark_redelivered(request)
    if internals.is_chord_locked(request):
        return Outcome(End.POSTPONED, "another process, which may have died, is sending the chord's callback")
    if not request.task.acks_late:
        return internals.fail_as_lost(request, "the worker died while it had the task")
    if delivery.is_last_attempt:
        return internals.fail_as_lost(request, "the task was requeued too often")
    if request.app.conf.worker_deduplicate_successful_tasks:
        # Celery skips a task that has succeeded, and would not count it.
        internals.count_again(request)
    return None


def _claim_call(delivery: Delivery) -> Call:
    return "claim", delivery.lease, delivery.start_key, revoke_key(delivery.request.id)


def _blank_record() -> Record | None:
    try:
        return create_blank_anywhere()
    except OSError as error:
        problem = "cannot keep a session record, so a crash may delay tasks by visibility_timeout"
        logger.warning("%s: set XDG_STATE_HOME to a writable directory (%s)", problem, error)
        return None


def _cancels_on_loss(consumer: WorkerConsumer) -> bool:
    return bool(consumer.app.conf.worker_cancel_long_running_tasks_on_connection_loss)
