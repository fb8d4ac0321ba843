"""Publishes and receives broadcasts for a Celery worker, whose event loop must not wait for the cluster."""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable
from typing import TypeVar

from raftsched.celery.helper_process.parent import Parent
from raftsched.client import Broadcast, Client, RaftschedError

logger = logging.getLogger(__name__)

T = TypeVar("T")

_POLL_S = 20.0
_RETRY_PAUSE_S = 1.0
# A busy worker has thousands of events a second. Those of this interval share a call.
_PUBLISH_INTERVAL_S = 0.02
# During an outage, the oldest broadcasts beyond this size are dropped.
_MAX_WAITING_BYTES = 16 << 20
_LAST_PUBLISH_TIMEOUT_S = 2.0


class Relay:
    """The broadcasts on their way to and from the cluster. Only the event loop uses it."""

    def __init__(self, parent: Parent, client: Client) -> None:
        self._parent = parent
        self._client = client
        # The broadcasts to publish, and the sum of their sizes. `_has_work` is set while there are any, and at the end.
        self._waiting: deque[Broadcast] = deque()
        self._waiting_bytes = 0
        self._has_work = asyncio.Event()
        self._listening: asyncio.Task[None] | None = None
        self._stopping = asyncio.Event()
        # The latest error of each activity, so that an outage is logged once.
        self._problems: dict[str, str] = {}

    async def run(self) -> None:
        publishing = asyncio.create_task(self._keep_publishing())
        try:
            await self._stopping.wait()
            await asyncio.wait([publishing], timeout=_LAST_PUBLISH_TIMEOUT_S)
        finally:
            publishing.cancel()
            self.on_listen((), "")

    def stop(self) -> None:
        """Lets `run` publish the last broadcasts, such as the event `worker-offline`, and return."""
        self._stopping.set()
        self._has_work.set()

    def on_publish(self, topic: str, data: bytes) -> None:
        self._waiting.append(Broadcast(topic, data))
        self._waiting_bytes += len(data)
        while self._waiting_bytes > _MAX_WAITING_BYTES:
            self._waiting_bytes -= len(self._waiting.popleft().data)
        self._has_work.set()

    def on_listen(self, topics: tuple[str, ...], cursor: str) -> None:
        if self._listening is not None:
            self._listening.cancel()
        self._listening = asyncio.create_task(self._listen(topics, cursor)) if topics else None

    async def _keep_publishing(self) -> None:
        while self._waiting or not self._stopping.is_set():
            await self._has_work.wait()
            self._has_work.clear()
            batch, self._waiting, self._waiting_bytes = list(self._waiting), deque(), 0
            if batch:
                await self._attempt(self._client.publish_broadcasts(batch), "replies and events are lost")
                await asyncio.sleep(_PUBLISH_INTERVAL_S)

    async def _listen(self, topics: tuple[str, ...], cursor: str) -> None:
        while True:
            await self._parent.has_room.wait()
            poll = self._client.receive_broadcasts(topics, cursor, wait=_POLL_S)
            if (received := await self._attempt(poll, "no commands arrive")) is None:
                await asyncio.sleep(_RETRY_PAUSE_S)
            else:
                cursor = received.cursor
                self._parent.call("heard", received)

    async def _attempt(self, call: Awaitable[T], consequence: str) -> T | None:
        """Returns the call's result. If the call fails, it logs the consequence and returns None."""
        try:
            result = await call
        except RaftschedError as error:
            if self._problems.get(consequence) != error.reason:
                logger.warning("%s: %s", consequence, error)
            self._problems[consequence] = error.reason
            return None
        self._problems.pop(consequence, None)
        return result
