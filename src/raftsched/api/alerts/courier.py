"""Delivers the replicated outbox while this node leads.

Messages are no executions: they need no worker, wait in no queue, and go out while full disks refuse new work. Each
attempt is recorded afterwards, so a leader that dies in between causes a second copy, with the same message id.
"""

import asyncio
import logging
from collections.abc import Callable, Collection
from contextlib import closing, suppress

from raftsched.api.alerts.sender import Sender
from raftsched.api.ports import Core
from raftsched.internal.v1 import alerting_pb2, command_pb2
from raftsched.model import alerts
from raftsched.model.errors import RaftschedError
from raftsched.state.queries.alerts import channels_with_messages, due_deliveries, get_channel
from raftsched.state.results import Rejected
from raftsched.v1.alert_pb2 import AlertChannel, AlertDelivery

logger = logging.getLogger(__name__)

# The wait after each failed attempt: a little over a day in all.
RETRY_DELAYS_S = (1, 5, 15, 30, 60, 120, 300, 600, 1_800, *[3_600] * 24)
MESSAGES_A_TURN = 50
CHANNELS_AT_ONCE = 100
# Each look asks for a commit, so looks keep this distance.
PAUSE_S = 0.2
AFTER_FAULT_S = 1.0
_LONGEST_WAIT_S = 60.0

Turn = tuple[AlertChannel, list[AlertDelivery]]


class Courier:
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
        self._busy: set[str] = set()

    def wake(self) -> None:
        """Call this when the outbox has changed, or this node has begun to lead."""
        self._woken.set()

    async def run(self) -> None:
        """Runs until it is cancelled."""
        with closing(self._sender):
            async with asyncio.TaskGroup() as tasks:
                while True:
                    self._woken.clear()
                    wait_s = await self._start_turns(tasks) if self._leads() else None
                    await asyncio.sleep(PAUSE_S)
                    with suppress(TimeoutError):
                        async with asyncio.timeout(wait_s):
                            await self._woken.wait()

    async def _start_turns(self, tasks: asyncio.TaskGroup) -> float | None:
        """Returns the seconds until the next retry."""
        busy = frozenset(self._busy)
        try:
            # The barrier shows every recorded attempt, and stops a leader that has been replaced.
            await self._core.committed(await self._core.read_barrier())
            turns, wait_s = await asyncio.to_thread(self._due, busy, self._wall_ms())
        except RaftschedError as error:
            logger.debug("the outbox of alerts cannot be read now: %s", error)
            return AFTER_FAULT_S
        # Fresh messages go before those of channels that keep failing.
        turns.sort(key=lambda turn: turn[1][0].attempt_count)
        for channel, deliveries in turns[: CHANNELS_AT_ONCE - len(self._busy)]:
            self._busy.add(channel.name)
            tasks.create_task(self._take_turn(channel, deliveries))
        return wait_s

    def _due(self, busy: Collection[str], now_ms: int) -> tuple[list[Turn], float | None]:
        turns, waits_s = [], []
        with self._core.store.read() as view:
            for name in channels_with_messages(view):
                if name not in busy and (channel := get_channel(view, name)):
                    deliveries, retry_ms = due_deliveries(view, name, now_ms, MESSAGES_A_TURN)
                    if deliveries:
                        turns.append((channel, deliveries))
                    if retry_ms is not None:
                        waits_s.append(min((retry_ms - now_ms) / 1000 - PAUSE_S, _LONGEST_WAIT_S))
        return turns, min(waits_s, default=None)

    async def _take_turn(self, channel: AlertChannel, deliveries: list[AlertDelivery]) -> None:
        try:
            for delivery in deliveries:
                if not self._leads() or not await self._attempt(channel, delivery):
                    break
        except Exception:
            # A fault with one channel must not end the deliveries to the others.
            logger.exception("unexpected error in a delivery to the alert channel %s", channel.name)
            await asyncio.sleep(_LONGEST_WAIT_S)
        self._busy.remove(channel.name)
        self.wake()

    async def _attempt(self, channel: AlertChannel, delivery: AlertDelivery) -> bool:
        """Returns whether the message was delivered and that is on record."""
        outcome = await self._sender.send(channel, delivery)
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
                record.retry_after_ms = 1000 * max(RETRY_DELAYS_S[delivery.attempt_count], outcome.retry_after_s)
        result = await self._core.submit(command_pb2.Command(record_delivery=record))
        if isinstance(result, Rejected):
            logger.warning("a message to the alert channel %s may be sent again: %s", channel.name, result.error)
            await asyncio.sleep(AFTER_FAULT_S)
            return False
        return not outcome.error
