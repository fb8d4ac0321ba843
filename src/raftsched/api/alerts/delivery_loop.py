"""Delivers the replicated outbox while this node leads.

Messages are no executions: they need no worker, wait in no queue, and go out while full disks refuse new work. Each
attempt is recorded afterwards, so a leader that dies in between causes a second copy, with the same message id.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

from raftsched.api.alerts.outcome import Outcome, Verdict
from raftsched.api.alerts.sender import Sender
from raftsched.api.ports import Core
from raftsched.internal.v1 import alerting_pb2, command_pb2
from raftsched.model import alerts, levels
from raftsched.model.errors import RaftschedError
from raftsched.state.queries.alerts import Due, channels_with_messages, due_deliveries, get_channel
from raftsched.state.results import Rejected
from raftsched.store.environment import level_of
from raftsched.store.records import alert_rows
from raftsched.v1 import alert_pb2
from raftsched.v1.alert_pb2 import AlertChannel, AlertDelivery, ChannelHealth

logger = logging.getLogger(__name__)

# The wait after each failed attempt: a little over a day in all.
RETRY_DELAYS_S = (1, 5, 15, 30, 60, 120, 300, 600, 1_800, *[3_600] * 24)
# The wait of the whole channel after each "not now" that names no time.
BUSY_DELAYS_S = (1, 5, 15, 30, 60)
MESSAGES_PER_BATCH = 50
# Webhooks and e-mail addresses each have this many, because a mail server may take minutes.
MAX_CONCURRENT_CHANNELS = 100
# Each look asks for a commit, so looks keep this distance.
SCAN_INTERVAL_S = 0.2
ERROR_BACKOFF_S = 1.0
_LONGEST_WAIT_S = 60.0

Batch = tuple[AlertChannel, Due]
Busy = tuple[AlertChannel, asyncio.Task[None]]


class DeliveryLoop:
    """Lives on the event loop. Each channel gets one message at a time, and no channel waits for another."""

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
        """Call this when the outbox has changed, or this node has begun to lead."""
        self._woken.set()

    async def run(self) -> None:
        """Runs until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._woken.clear()
                wait_s = await self._start_batches(tasks) if self._leads() else None
                await asyncio.sleep(SCAN_INTERVAL_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(wait_s):
                        await self._woken.wait()

    async def _start_batches(self, tasks: asyncio.TaskGroup) -> float | None:
        """Returns the seconds until the next retry."""
        busy = dict(self._busy)
        try:
            # The barrier shows every recorded attempt, and stops a leader that has been replaced.
            await self._core.committed(await self._core.read_barrier())
            batches, outdated, wait_s = await asyncio.to_thread(self._scan_queue, busy, self._wall_ms())
        except RaftschedError as error:
            logger.debug("the outbox of alerts cannot be read now: %s", error)
            return ERROR_BACKOFF_S
        for task in outdated:
            task.cancel()
        # Fresh messages go before those of channels that keep failing.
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
        """The turns to start, those whose channel has been changed or deleted, and the wait for the next retry."""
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
        failures = due.health.failures
        is_throttled = due.is_held and due.health.state == alert_pb2.CHANNEL_STATE_THROTTLED
        try:
            for delivery in due.deliveries:
                if not self._leads():
                    break
                outcome = _unsent(due.health) if is_throttled else await self._sender.send(channel, delivery)
                if not await self._record(channel, delivery, outcome, failures) or outcome.error:
                    break
                failures = 0
        except Exception:
            # A fault with one channel must not end the deliveries to the others.
            logger.exception("unexpected error in a delivery to the alert channel %s", channel.name)
            await asyncio.sleep(_LONGEST_WAIT_S)

    def _finish_batch(self, name: str, _task: asyncio.Task[None]) -> None:
        del self._busy[name]
        self.wake()

    async def _record(self, channel: AlertChannel, delivery: AlertDelivery, outcome: Outcome, failures: int) -> bool:
        """Returns whether the attempt is on record. `failures` counts the channel's failures in a row before it."""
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
        with self._core.store.read() as view:
            keeps_health = level_of(view) >= levels.LEVEL_3
        if keeps_health:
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
    until = f"{health.retry_time.ToDatetime():%Y-%m-%d %H:%M:%S} UTC"
    return Outcome(Verdict.UNSENT, f"not sent: the receiver has asked for no messages before {until}")
