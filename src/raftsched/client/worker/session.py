"""The worker's side of one session: its leases, its unconfirmed results and its expiry.

A session is the worker's registration with the cluster. It expires when no heartbeat has renewed it for its TTL. All
its leases expire with it, so the worker must stop its handlers before the cluster can consider the session expired. A
*route* is a stream to one node, on which messages are sent; docs/worker-protocol.md describes them.
"""

import asyncio
import contextlib
import itertools
import logging
import math
import time
from collections.abc import Callable, Sequence

from raftsched.client.attempt.dedup import HandlerCalls
from raftsched.client.context import StopReason
from raftsched.client.worker.ack_buffer import AckBuffer, ChooseRoute, ResultCounts, Route
from raftsched.client.worker.failures import LAPSE_REPORT, timeout_report
from raftsched.client.worker.handlers import HandlerRegistry
from raftsched.client.worker.leases import HeldLeaseBlock, LeaseTable, Released, release_messages
from raftsched.client.worker.own_starts import OwnStarts
from raftsched.client.worker.pool_listener import Running
from raftsched.client.worker.runners import RunnerPool
from raftsched.common import system
from raftsched.v1 import worker_pb2

logger = logging.getLogger(__name__)

# Handlers are stopped before the session can expire, by this fraction of its TTL and at most `_MAX_MARGIN_S`. That is
# long enough to kill a process or cancel a task.
_MARGIN_FRACTION = 0.1
_MAX_MARGIN_S = 1.0
# A heartbeat without a response after this fraction of the heartbeat interval is repeated through another node.
_HEARTBEAT_TIMEOUT_FRACTION = 1 / 3
# After this fraction of the TTL without a renewal, there is just enough time left to reconnect and renew.
_AT_RISK_FRACTION = 0.6
# A Started message reports long-running handlers, and has one start time for all of them. Handlers that started within
# the same interval of this length share a message. Their results carry the exact start times.
_STARTED_TOGETHER_MS = 50
# The maximum number of fencing tokens in `Session._cancelled_early`.
_MAX_EARLY_CANCELS = 1_000
# After a lease from a cluster that is too old, the worker asks for no work for this long (rule J2).
_UPGRADE_WAIT_S = 10.0

# A node may ask whether a handler has started before it cancels the execution; see `Session.cancel`. If it has not, the
# worker drops the execution, and releases it after this long in case the cancellation failed.
_RELEASE_DROPPED_AFTER_S = 5.0
_STOP_REASONS = {
    worker_pb2.CANCEL_REASON_RUN_TIMEOUT: StopReason.RUN_TIMEOUT,
    worker_pb2.CANCEL_REASON_LEASE_LOST: StopReason.LEASE_LOST,
    worker_pb2.CANCEL_REASON_REPLACED: StopReason.REPLACED,
}

# Smaller differences are noise from reading two clocks one after the other.
_MIN_SUSPEND_S = 0.01


def stop_reason_of(cancel: worker_pb2.CancelExecution) -> StopReason:
    return _STOP_REASONS.get(cancel.reason, StopReason.CANCELLED)


class Session:
    """One session, from the worker's Hello message that opened it until it is lost or the worker sends Goodbye.

    The session is *live* until `stop_at_s`, which each acknowledged heartbeat extends. It then *lapses*: the worker
    stops its handlers and takes no leases, but keeps sending heartbeats and finished results. A lapsed session becomes
    live again if a heartbeat is acknowledged. `end` is final, and is called when the session is *lost*: the cluster no
    longer knows it, or the worker switches to another cluster. Without `stop_on_lapse`, running handlers and their
    leases outlast a lapse. Runs that start at most once always do, each for its grace time.

    Only the event loop changes a session, except that the `LoopWatch` thread calls `new_heartbeat` and advances
    `renewed_s` and `blocked_s` while the loop is blocked. All points in time, including `opened_s` (when the Hello was
    sent), come from the monotonic clock.

    Invariant: `renewed_s` is when a renewal was sent, not when it was acknowledged. The cluster starts the TTL later
    than that, so `stop_at_s` comes before the expiry on the cluster.

    Invariant: no handler starts while `lapsed` is set, unless the cluster has just confirmed the claim of its start.
    """

    def __init__(
        self,
        welcome: worker_pb2.Welcome,
        *,
        opened_s: float,
        handlers: HandlerRegistry,
        pool: RunnerPool,
        choose_route: ChooseRoute,
        on_flush: Callable[[], None],
        counts: ResultCounts,
        calls: HandlerCalls,
        on_ready: Callable[[], None] | None = None,
        stop_on_lapse: bool = True,
        has_own_starts: bool = False,
        last_heartbeat: int = 0,
        only_namespace: str = "",
    ) -> None:
        self.id = welcome.session
        self.welcome = welcome
        # Whether handlers claim their own starts (own_starts.py). The watchdog then reports only claimed ones.
        self.has_own_starts = has_own_starts
        self.stop_on_lapse = stop_on_lapse
        self._calls = calls
        # Unless it is empty, executions of other namespaces are released (rule W64).
        self._only_namespace = only_namespace
        # Handlers that run for longer than this are reported to the cluster as started.
        self.started_after_s = welcome.started_after_ms / 1000
        self.heartbeat_interval_s = welcome.heartbeat_interval_ms / 1000
        self.heartbeat_timeout_s = self.heartbeat_interval_s * _HEARTBEAT_TIMEOUT_FRACTION
        self._ttl_s = welcome.session_ttl_ms / 1000
        # When the newest acknowledged heartbeat was sent. A system suspend moves this time back by its duration.
        self.renewed_s = opened_s
        # When the event loop was last found blocked for long, and when the newest heartbeat was sent whose response the
        # loop has read. While the latter is earlier, leases may wait unread.
        self.blocked_s, self._read_s = -math.inf, opened_s
        # Whether the session may have expired.
        self.lapsed = False
        # When a lease has last shown that the cluster is too old; None if none has.
        self._too_old_s: float | None = None
        # Whether a lapse has ever stopped a handler. Its execution has begun, and no outcome is reported for it.
        self._has_abandoned = False
        self._handlers = handlers
        self._pool = pool
        self._choose_route = choose_route
        # Heartbeats are numbered across all streams and threads. `_heartbeat_sequence` is the event loop's newest.
        self._heartbeat_numbers = itertools.count(last_heartbeat + 1)
        self._heartbeat_sequence = last_heartbeat
        # When the newest heartbeat was sent; and the send times of the unacknowledged heartbeats, by sequence number.
        self._heartbeat_s = opened_s
        self._heartbeats: dict[int, float] = {}
        # How long the latest renewal took, up to a tenth of the interval. The next heartbeat is this much later, so the
        # workers that one round of the node has renewed return together (rule W25).
        self._renewal_s = 0.0
        # Executions that were cancelled before their lease arrived, by fencing token. The lease may still arrive on
        # another stream, and these executions are then dropped.
        self._cancelled_early: dict[int, set[int]] = {}
        # Release messages that may not have arrived, as (stream, sequence number of the preceding heartbeat, message).
        # The stream is None if the message is unsent. Release has no response, but an acknowledgement of a later
        # heartbeat on the same stream proves that it arrived.
        self._unconfirmed_releases: list[tuple[Route | None, int, worker_pb2.WorkerMessage]] = []
        self._suspend_meter = _SuspendMeter()
        self._leases = LeaseTable()
        self.ack_buffer = AckBuffer(
            choose_route=choose_route,
            on_resolved=self._leases.resolve,
            on_flush=on_flush,
            on_ready=on_ready,
            counts=counts,
            is_streaming=lambda results: pool.is_streaming(results) or self.own_starts.is_expected,
            release=self.release,
            is_idle=lambda: not pool.unfinished,
            heartbeat_interval_s=self.heartbeat_interval_s,
        )
        self.own_starts: OwnStarts = OwnStarts(self.ack_buffer)

    @property
    def stop_at_s(self) -> float:
        """The time at which handlers must stop, unless the session is renewed first."""
        return self.renewed_s + self._ttl_s - min(self._ttl_s * _MARGIN_FRACTION, _MAX_MARGIN_S)

    def stop_by_s(self, grace_ms: int) -> float:
        """Returns when a handler with this grace time must stop, unless the session is renewed first."""
        return max(self.stop_at_s, self.renewed_s + grace_ms / 1000) if self.stop_on_lapse else math.inf

    @property
    def at_risk_from_s(self) -> float:
        """The time after which unresponsive streams are reconnected, in order to save the session."""
        return self.renewed_s + self._ttl_s * _AT_RISK_FRACTION

    @property
    def is_needed(self) -> bool:
        """Whether the session is live, or the handler of a run that starts at most once is within its grace time."""
        return not self.lapsed or time.monotonic() < self.renewed_s + self._pool.longest_grace_ms() / 1000

    @property
    def all_reported(self) -> bool:
        """The value of `Goodbye.all_reported`; see worker.proto."""
        return not self._has_abandoned and not self._leases.tokens()

    def tokens(self) -> list[int]:
        """Returns the fencing tokens of the leases that have an execution without a confirmed outcome."""
        return self._leases.tokens()

    def heartbeat_due_s(self, exchange_interval_s: float = 0.0) -> float:
        """Returns when the next heartbeat is due. That is sooner while a heartbeat is unacknowledged.

        A busy node is slow to respond, and early heartbeats would make it busier still. So its interval is added.
        """
        retry_s = min(self.heartbeat_timeout_s + exchange_interval_s, self.heartbeat_interval_s)
        return self._heartbeat_s + (retry_s if self._heartbeats else self.heartbeat_interval_s + self._renewal_s)

    def heartbeat(
        self, route: Route, *, draining: bool = False, warning: str = "", arriving: Sequence[int] = ()
    ) -> None:
        """Sends a heartbeat that lists the tokens of current and `arriving` leases, and of stopping handlers."""
        now_s = time.monotonic()
        # Forget heartbeats older than the TTL, because their acknowledgement could no longer renew the session.
        for number in [number for number, sent_s in self._heartbeats.items() if sent_s < now_s - self._ttl_s]:
            del self._heartbeats[number]
        message = self.new_heartbeat(draining=draining, warning=warning, arriving=arriving)
        message.heartbeat.has_unread = self._read_s < self.blocked_s and not self.lapsed
        self._heartbeat_sequence = message.heartbeat.sequence
        self._heartbeat_s = self._heartbeats[self._heartbeat_sequence] = now_s
        route.send(message)

    def new_heartbeat(self, *, draining: bool, warning: str, arriving: Sequence[int] = ()) -> worker_pb2.WorkerMessage:
        """Builds the next heartbeat. Any thread may call this."""
        message = worker_pb2.WorkerMessage()
        message.heartbeat.sequence = next(self._heartbeat_numbers)
        message.heartbeat.draining, message.heartbeat.warning = draining, warning
        message.heartbeat.is_stalled = self.ack_buffer.stalls.is_stalled(time.monotonic())
        message.heartbeat.held_tokens.extend(
            sorted({*self._leases.tokens(), *self.ack_buffer.stopping.tokens(), *arriving})
        )
        return message

    def renewed(self, route: Route, sequence: int) -> None:
        """Handles the acknowledgement of the heartbeat `sequence`, which arrived on `route`."""
        sent_s = self._heartbeats.get(sequence)
        if sent_s is None:
            return
        for older in [number for number in self._heartbeats if number <= sequence]:
            del self._heartbeats[older]
        # A longer gap was an outage, in which no report could get through.
        self.ack_buffer.on_renewed(min(max(sent_s - self.renewed_s, 0), 2 * self.heartbeat_interval_s))
        self.renewed_s, self._read_s = max(self.renewed_s, sent_s), sent_s
        self._renewal_s = min(time.monotonic() - sent_s, self.heartbeat_interval_s / 10)
        self._unconfirmed_releases = [
            entry for entry in self._unconfirmed_releases if entry[0] is not route or entry[1] >= sequence
        ]
        if self.lapsed and time.monotonic() < self.stop_at_s:
            self.lapsed = False
            logger.info("session %d is renewed again", self.id, extra={"session": self.id})

    def check_suspend(self) -> None:
        """Deducts any system suspend from the session's remaining time. The cluster's clock kept running meanwhile."""
        suspended_s = self._suspend_meter.suspended_s()
        if not suspended_s:
            return
        self.renewed_s -= suspended_s
        self._heartbeat_s -= suspended_s
        self._heartbeats = {number: sent_s - suspended_s for number, sent_s in self._heartbeats.items()}
        logger.warning("this machine was suspended for %.1f s", suspended_s, extra={"session": self.id})
        if time.monotonic() >= self.stop_at_s:
            self.lapse()

    def lapse(self) -> None:
        """Stops all handlers, because the session may expire before it is renewed. Finished results are still sent.

        The next heartbeat omits the leases of the stopped executions, so the cluster leases them to other workers.
        Runs that start at most once continue, until the watchdog stops them.
        Without `stop_on_lapse`, it only releases the unstarted executions. Omitting them would not do, because they may
        share their fencing token with a running one.
        """
        if self.lapsed:
            return
        self.lapsed = True
        fields = {"session": self.id}
        if self.stop_on_lapse:
            spared = ", except those that start at most once" if self._leases.longest_grace_ms() else ""
            logger.error("session %d cannot be renewed: stopping its handlers%s", self.id, spared, extra=fields)
            unstarted = self._pool.drop_unstarted()
            stopped = self._pool.stop_all(StopReason.LEASE_LOST, spares_at_most_once=True)
            self._abandon(*self._hand_back(unstarted, stopped))
        else:
            logger.warning("session %d cannot be renewed: only its running handlers continue", self.id, extra=fields)
            self.release_unstarted()

    def end(self) -> list[worker_pb2.Note]:
        """Stops all handlers and discards all unconfirmed results, because the session is lost.

        Returns the final notes of the lost attempts, which the next session can still deliver.
        """
        self._abandon(self._pool.drop_unstarted(), self._pool.stop_all(StopReason.LEASE_LOST))
        self._unconfirmed_releases.clear()
        outputs = self.ack_buffer.unconfirmed_outputs()
        forgotten = self.ack_buffer.close()
        if forgotten:
            logger.warning("%d results were not confirmed: these executions count as lost", forgotten)
        return outputs

    def take(
        self, batch: worker_pb2.LeaseBatch, stream_settings: Sequence[worker_pb2.JobKind] = ()
    ) -> HeldLeaseBlock | None:
        """Accepts a lease, and queues its executions in the pool. Returns None if the lease is ignored.

        Duplicate and already cancelled executions are dropped. `stream_settings` is `NodeStream.settings`.
        """
        self.check_suspend()
        if self.lapsed or not batch.execution_ids:
            # A lease that is empty, or arrives while the session may have expired, is ignored. The next heartbeat omits
            # its fencing token, so the cluster takes it back.
            if not self.stop_on_lapse:
                # The session is expected to survive, so the executions should not count a lost lease.
                self.decline(batch)
            return None
        table = stream_settings or batch.kinds
        settings = {index: table[index] for index in set(batch.kind_indexes[:] or (0,))}
        handlers = self._handlers.all_for([one.handler for one in settings.values()])
        block = HeldLeaseBlock(
            batch,
            settings=settings,
            handlers=dict(zip(settings, handlers, strict=True)),
            ack_buffer=self.ack_buffer,
            session=self,
            received_ms=int(time.time() * 1000),
            received_s=self._pool.now_s(),
            calls=self._calls,
        )
        unwanted = self._leases.ids_under(block.token) | self._cancelled_early.get(block.token, set())
        self._leases.add(block)
        if (own := self._only_namespace) and any(one.namespace != own for one in settings.values()):
            foreign = [one for index, one in enumerate(block.ids) if block.settings_of(index).namespace != own]
            self.release(block.token, foreign)
            unwanted.update(foreign)
        if unwanted:
            block.dropped.update(index for index, execution_id in enumerate(block.ids) if execution_id in unwanted)
            self._leases.resolve(block, len(block.dropped))
        self._pool.add(block)
        return block

    def release(self, token: int, executions: Sequence[int]) -> None:
        """Releases leased executions to the cluster without running them."""
        message = worker_pb2.WorkerMessage()
        message.release.leases.add(token=token, execution_ids=executions)
        self._send_release(message)

    def is_too_old(self, batch: worker_pb2.LeaseBatch) -> bool:
        """Whether the lease lacks features on which handlers rely. If so, the session `awaits_upgrade` for a while."""
        if batch.allows_large_steps:
            return False
        if self._too_old_s is None:
            logger.error(
                "NODE_TOO_OLD: this worker runs nothing until every node is upgraded and none has [upgrade] hold = true"
            )
        self._too_old_s = time.monotonic()
        return True

    @property
    def awaits_upgrade(self) -> bool:
        return self._too_old_s is not None and time.monotonic() < self._too_old_s + _UPGRADE_WAIT_S

    def decline(self, batch: worker_pb2.LeaseBatch) -> None:
        """Releases a lease that has just arrived, except for executions that the worker has taken before."""
        taken = self._leases.ids_under(batch.token)
        if executions := [execution_id for execution_id in batch.execution_ids if execution_id not in taken]:
            self.release(batch.token, executions)

    def release_unstarted(self) -> int:
        """Releases all executions that have not started, and returns their number."""
        released = self._pool.drop_unstarted()
        self._release_all(released)
        return sum(len(indexes) for _, indexes in released)

    def lose_lease(self, block: HeldLeaseBlock, index: int) -> None:
        """Stops and forgets a running execution, because the cluster has said that its lease is over."""
        if self._pool.stop(block, index, StopReason.LEASE_LOST):
            self._leases.resolve(block, 1)

    async def wait_reported(self) -> None:
        """Waits for the confirmation of outcomes, for as long as one of a run that starts at most once can matter.

        Any other outcome is lost without harm, because its execution runs again.
        """
        if grace_ms := self._leases.longest_grace_ms():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self.renewed_s + self._ttl_s + grace_ms / 1000 - time.monotonic()):
                    await self.ack_buffer.wait_confirmed()

    def cancel(self, route: Route, cancel: worker_pb2.CancelExecution) -> None:
        """Handles a CancelExecution message. An execution that has not started is always dropped, and never runs here.

        If `cancel.question` is set, the node only asks whether the handler has started. A running handler then
        continues, and the worker responds on `route`. Otherwise a running handler is stopped.
        """
        found = self._leases.find(cancel.token, cancel.execution_id)
        if (cancel.token, cancel.execution_id) in self.ack_buffer.stopping:
            begun = True
        elif found is None:
            self._remember_early_cancel(cancel.token, cancel.execution_id)
            begun = False
            if cancel.awaits_stop:
                self.release(cancel.token, [cancel.execution_id])
        else:
            block, index = found
            begun = not self._pool.is_dropped(block, index)
            if begun and self._pool.drop(block, index):
                begun = False
                if cancel.reason == worker_pb2.CANCEL_REASON_RUN_TIMEOUT:
                    self._pool.report_unstarted_timeout(block, index)
                self._forget(block, index)
                if not cancel.question and (cancel.awaits_stop or cancel.reason == worker_pb2.CANCEL_REASON_REQUESTED):
                    # Release the lease in case the cancellation was not applied. If it was, the release frees its keys.
                    self.release(cancel.token, [cancel.execution_id])
            elif begun and not cancel.question:
                reason = stop_reason_of(cancel)
                # After a requested cancellation the handler keeps its lease, and its outcome is still reported.
                if self._pool.stop(block, index, reason) and reason is not StopReason.CANCELLED:
                    if cancel.awaits_stop:
                        self.ack_buffer.stopping.add(cancel.token, cancel.execution_id, is_awaited=True)
                    self._forget(block, index)
        if cancel.question:
            message = worker_pb2.WorkerMessage()
            message.cancel_answer.question = cancel.question
            message.cancel_answer.begun = begun
            route.send(message)
            if not begun:
                # If the cancellation fails after all, the execution must not stay leased to a worker that dropped it.
                asyncio.get_running_loop().call_later(
                    _RELEASE_DROPPED_AFTER_S, self.release, cancel.token, [cancel.execution_id]
                )

    def report_started(self, route: Route, running: Sequence[Running]) -> None:
        """Sends Started messages for long-running handlers."""
        by_start: dict[int, list[Running]] = {}
        for item in running:
            by_start.setdefault(item.started_ms // _STARTED_TOGETHER_MS, []).append(item)
        for items in by_start.values():
            message = worker_pb2.WorkerMessage()
            message.started.started_ms = min(item.started_ms for item in items)
            for item in items:
                message.started.leases.add(token=item.block.token, execution_ids=[item.block.ids[item.index]])
            route.send(message)

    def route_lost(self, route: Route) -> None:
        """Resends the results, releases and Started reports that may have been lost with a stream."""
        self.ack_buffer.route_lost(route)
        self._resend_releases(route)
        self._pool.report_again()

    def route_gained(self) -> None:
        """Sends the results and releases that were waiting for a stream."""
        self.ack_buffer.route_gained()
        self._resend_releases(None)

    def _forget(self, block: HeldLeaseBlock, index: int) -> None:
        """Forgets an execution that the cluster has taken back."""
        if self.ack_buffer.is_watched(block, block.ids[index]):
            # The execution's run timeout has expired, and the cluster has already recorded that. The failure is sent
            # only because the node's Confirm of it says whether the execution became a dead letter, which must be
            # reported to Sentry.
            report = timeout_report(block.settings_of(index).run_timeout_ms)
            self.ack_buffer.failed(block, block.ids[index], block.received_ms, int(time.time() * 1000), report)
        else:
            self._leases.resolve(block, 1)

    def _send_release(self, message: worker_pb2.WorkerMessage) -> None:
        """Sends a Release, and remembers it until it is known to have arrived.

        Heartbeats cannot make up for a lost Release. They list whole fencing tokens, and keep listing this token as
        long as any other execution under it is leased.
        """
        route = self._choose_route(None)
        if route is not None:
            route.send(message)
        self._unconfirmed_releases.append((route, self._heartbeat_sequence, message))

    def _resend_releases(self, lost: Route | None) -> None:
        again = [message for route, _, message in self._unconfirmed_releases if route is lost]
        self._unconfirmed_releases = [entry for entry in self._unconfirmed_releases if entry[0] is not lost]
        for message in again:
            self._send_release(message)

    def _remember_early_cancel(self, token: int, execution_id: int) -> None:
        self._cancelled_early.setdefault(token, set()).add(execution_id)
        if len(self._cancelled_early) > _MAX_EARLY_CANCELS:
            del self._cancelled_early[next(iter(self._cancelled_early))]

    def _release_all(self, unstarted: Released) -> None:
        for block, indexes in unstarted:
            self._leases.resolve(block, len(indexes))
        for message in release_messages(unstarted):
            self._send_release(message)

    def _hand_back(self, unstarted: Released, stopped: Released) -> tuple[Released, Released]:
        """Returns those of the executions that a heartbeat can give up, and reports the others (rule W54).

        A heartbeat can only omit a whole lease block, which a run that starts at most once prevents.
        """
        self._release_all([one for one in unstarted if one[0].has_at_most_once])
        for block, indexes in stopped:
            for index in indexes if block.has_at_most_once else ():
                now_ms = int(time.time() * 1000)
                self.ack_buffer.failed(block, block.ids[index], block.received_ms, now_ms, LAPSE_REPORT)
        return (
            [one for one in unstarted if not one[0].has_at_most_once],
            [one for one in stopped if not one[0].has_at_most_once],
        )

    def _abandon(self, unstarted: Released, stopped: Released) -> None:
        """Forgets executions without a report."""
        self._has_abandoned |= bool(stopped)
        for block, indexes in (*unstarted, *stopped):
            self._leases.resolve(block, len(indexes))


class _SuspendMeter:
    """Measures how long the machine was suspended, for example while a laptop slept, and reports each suspend once.

    The monotonic clock stops during a suspend, but leases keep expiring on the cluster. `Session` therefore deducts the
    measured time from the time that its leases have left.
    """

    def __init__(self) -> None:
        # The total suspended time that is already accounted for. A measurement comes out too small if this thread is
        # delayed during it, and the next correct one would then look like a suspend. So the larger of two measurements
        # is used.
        self._reported_s = max(system.total_suspended_s(), system.total_suspended_s())

    def suspended_s(self) -> float:
        """Returns the seconds for which the machine was suspended since the last call."""
        suspended_s = system.total_suspended_s() - self._reported_s
        if suspended_s < _MIN_SUSPEND_S:
            return 0.0
        self._reported_s += suspended_s
        return suspended_s
