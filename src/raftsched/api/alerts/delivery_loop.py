"""Sends the alert messages in the replicated delivery queue to their channels, while this node is the leader.

A channel is a webhook URL or an e-mail address. Messages are not executions: they need no worker or job queue, and are
sent even while full disks make the cluster refuse new work. Delivery is at least once. Each attempt is recorded through
Raft after it is made, so if the leader dies in between, the next leader sends a duplicate with the same message id.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

from raftsched.api.alerts.details import Details, read_details
from raftsched.api.alerts.outcome import Outcome, Verdict
from raftsched.api.alerts.sender import Sender
from raftsched.api.ports import Core
from raftsched.internal.v1 import alerting_pb2, command_pb2
from raftsched.model import alerts
from raftsched.model.errors import RaftschedError
from raftsched.state.queries.alerts import Due, channels_with_messages, due_deliveries, get_channel
from raftsched.state.results import Rejected
from raftsched.store.records import alert_rows
from raftsched.v1 import alert_pb2
from raftsched.v1.alert_pb2 import AlertChannel, AlertDelivery, ChannelHealth

logger = logging.getLogger(__name__)

# The backoff after each failed attempt to send a message. The delays add up to a little over a day.
RETRY_DELAYS_S = (1, 5, 15, 30, 60, 120, 300, 600, 1_800, *[3_600] * 24)
# The backoff of a whole channel after each consecutive "try later" response that has no Retry-After time.
BUSY_DELAYS_S = (1, 5, 15, 30, 60)
MESSAGES_PER_BATCH = 50
# The limit on concurrent channels. It applies to webhooks and to e-mail separately, because a mail server may take
# minutes to respond.
MAX_CONCURRENT_CHANNELS = 100
# The minimum interval between scans of the delivery queue. Each scan makes the core thread commit its pending writes to
# LMDB, so that the scan can read them.
SCAN_INTERVAL_S = 0.2
ERROR_BACKOFF_S = 1.0
_LONGEST_WAIT_S = 60.0

Batch = tuple[AlertChannel, Due]
Busy = tuple[AlertChannel, asyncio.Task[None]]


class DeliveryLoop:
    """Delivers alert messages, on the event loop.

    Each channel with due messages gets one task, which sends a batch of them one at a time. A slow channel therefore
    does not delay other channels.
    """

    def __init__(
        self, core: Core, sender: Sender, *, node_id: int, leads: Callable[[], bool], wall_ms: Callable[[], int]
    ) -> None:
        self._core = core
        self._sender = sender
        self._node_id = node_id
        self._leads = leads
        self._wall_ms = wall_ms
        self._woken = asyncio.Event()
        self._busy: dict[str, Busy] = {}

    def wake(self) -> None:
        """Triggers a scan. Call this when the delivery queue has changed, or when this node has become the leader."""
        self._woken.set()

    async def run(self) -> None:
        """Delivers messages until the task is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._woken.clear()
                wait_s = await self._start_batches(tasks) if self._leads() else None
                await asyncio.sleep(SCAN_INTERVAL_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(wait_s):
                        await self._woken.wait()

    async def _start_batches(self, tasks: asyncio.TaskGroup) -> float | None:
        """Starts a task for each idle channel with due messages. Returns the seconds until the next retry, or None."""
        busy = dict(self._busy)
        try:
            # Use a linearizable read. The scan then sees every recorded attempt, and does not send a delivered message
            # again. The read also fails on a deposed leader, which would otherwise send the same messages as the new
            # leader.
            await self._core.committed(await self._core.read_barrier())
            batches, outdated, wait_s = await asyncio.to_thread(self._scan_queue, busy, self._wall_ms())
        except RaftschedError as error:
            logger.debug("cannot read the alert delivery queue: %s", error)
            return ERROR_BACKOFF_S
        for task in outdated:
            task.cancel()
        # Channels with new messages take precedence over channels that keep failing.
        batches.sort(key=lambda batch: batch[1].deliveries[0].attempt_count)
        in_flight = Counter(bool(channel.email) for channel, _ in self._busy.values())
        for channel, due in batches:
            in_flight[bool(channel.email)] += 1
            if in_flight[bool(channel.email)] <= MAX_CONCURRENT_CHANNELS:
                task = tasks.create_task(self._send_batch(channel, due))
                task.add_done_callback(partial(self._finish_batch, channel.name))
                self._busy[channel.name] = channel, task
        return wait_s

    def _scan_queue(
        self, busy: Mapping[str, Busy], now_ms: int
    ) -> tuple[list[Batch], list[asyncio.Task[None]], float | None]:
        """Reads the delivery queue, on a thread. `busy` has the channels that already have a task.

        Returns the batches to start, the tasks to cancel because their channel was changed or deleted, and the seconds
        until the next retry.
        """
        batches, waits_s = [], []
        with self._core.store.read() as view:
            outdated = [task for name, (channel, task) in busy.items() if get_channel(view, name) != channel]
            for name in channels_with_messages(view):
                if name not in busy and (channel := get_channel(view, name)):
                    due = due_deliveries(view, name, now_ms, MESSAGES_PER_BATCH)
                    if due.deliveries:
                        batches.append((channel, due))
                    if due.retry_ms is not None:
                        waits_s.append(min((due.retry_ms - now_ms) / 1000 - SCAN_INTERVAL_S, _LONGEST_WAIT_S))
        return batches, outdated, min(waits_s, default=None)

    async def _send_batch(self, channel: AlertChannel, due: Due) -> None:
        """Sends a channel's due messages in order. Stops at the first failure, or when this node loses leadership."""
        failures = due.health.failures
        is_throttled = due.is_suspended and due.health.state == alert_pb2.CHANNEL_STATE_THROTTLED
        try:
            for delivery in due.deliveries:
                if not self._leads():
                    break
                outcome = _unsent(due.health) if is_throttled else await self._send(channel, delivery)
                if not await self._record(channel, delivery, outcome, failures) or outcome.error:
                    break
                failures = 0
        except Exception:
            # A bug that one channel triggers must not stop the deliveries to the others.
            logger.exception("unexpected error in a delivery to the alert channel %s", channel.name)
            await asyncio.sleep(_LONGEST_WAIT_S)

    async def _send(self, channel: AlertChannel, delivery: AlertDelivery) -> Outcome:
        def read() -> Details:
            with self._core.store.read() as view:
                return read_details(view, delivery.alert)

        return await self._sender.send(channel, delivery, await asyncio.to_thread(read))

    def _finish_batch(self, name: str, _task: asyncio.Task[None]) -> None:
        del self._busy[name]
        self.wake()

    async def _record(self, channel: AlertChannel, delivery: AlertDelivery, outcome: Outcome, failures: int) -> bool:
        """Records an attempt through Raft, together with its backoff. Returns False if the command was rejected.

        `failures` is the number of the channel's consecutive failures before this attempt.
        """
        record = alerting_pb2.RecordDelivery(
            channel=channel.name,
            number=delivery.number,
            message_id=delivery.message_id,
            attempt=delivery.attempt_count + 1,
            node=self._node_id,
            error=outcome.error,
        )
        if outcome.error:
            logger.warning("a message to the alert channel %s failed: %s", channel.name, outcome.error)
            if not outcome.is_final and delivery.type != alerts.TEST and delivery.attempt_count < len(RETRY_DELAYS_S):
                record.retry_after_ms = max(1000 * RETRY_DELAYS_S[delivery.attempt_count], outcome.asked_ms)
        record.channel_state, record.channel_digest = outcome.channel_state, alert_rows.channel_digest(channel)
        own_ms = 1000 * BUSY_DELAYS_S[min(failures, len(BUSY_DELAYS_S) - 1)]
        record.channel_wait_ms = outcome.asked_ms or (own_ms if outcome.verdict is Verdict.NOT_NOW else 0)
        result = await self._core.submit(command_pb2.Command(record_delivery=record))
        if isinstance(result, Rejected):
            logger.warning("a message to the alert channel %s may be sent again: %s", channel.name, result.error)
            await asyncio.sleep(ERROR_BACKOFF_S)
            return False
        return True


def _unsent(health: ChannelHealth) -> Outcome:
    """Returns the outcome of a message that is not attempted because the channel's Retry-After time has not come."""
    until = f"{health.retry_time.ToDatetime():%Y-%m-%d %H:%M:%S} UTC"
    return Outcome(Verdict.UNSENT, f"not sent: the receiver has asked for no messages before {until}")
