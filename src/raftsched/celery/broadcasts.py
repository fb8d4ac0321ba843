"""Carries Celery's control commands, their replies and its events as broadcasts.

On other brokers, each listener binds a temporary queue to an exchange. Here the bindings stay in the listener's
process, and the exchange is a topic. A direct exchange has a topic for each routing key, so that a caller receives only
its own replies.
"""

import logging
import re
import time
from collections import deque
from typing import NamedTuple

from raftsched.celery import messages
from raftsched.celery.broker import Broker, BrokerUnavailable
from raftsched.celery.messages import Message
from raftsched.client.types.broadcasts import ReceivedBroadcasts

logger = logging.getLogger(__name__)

_CONTROL_SUFFIX = ".pidbox"
_DEFAULT_EVENT_EXCHANGE = "celeryev"
_LONGEST_POLL_S = 20.0
_RETRY_PAUSE_S = 1.0


def is_control(name: str) -> bool:
    """Whether an exchange or a queue carries control commands or their replies."""
    return name.endswith(_CONTROL_SUFFIX)


def event_exchanges(broker: Broker) -> set[str]:
    return {_DEFAULT_EVENT_EXCHANGE, *(app.conf.event_exchange for app in broker.apps)}


def topic_of(exchange: str, exchange_type: str, routing_key: str) -> str:
    return f"celery/{exchange}/{routing_key}" if exchange_type == "direct" else f"celery/{exchange}"


class Binding(NamedTuple):
    """A queue gets the messages of `topic` whose routing key matches `pattern`, or all of them if it is None."""

    queue: str
    topic: str
    pattern: str | None


class Listener:
    """The broadcast queues of one connection."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._bindings: set[Binding] = set()
        # The position after the broadcasts that have been received. Empty exactly while there are no bindings.
        self.cursor = ""
        # The received messages and their queues. It has the content of at most one response.
        self.inbox: deque[tuple[str, Message]] = deque()
        self._is_cut_off = False

    @property
    def topics(self) -> tuple[str, ...]:
        return tuple(sorted({binding.topic for binding in self._bindings}))

    def has_queue(self, queue: str) -> bool:
        return any(binding.queue == queue for binding in self._bindings)

    def bind(self, binding: Binding) -> None:
        """The queue gets what is published from now on. So a reply is not lost if it arrives before the first poll."""
        self.cursor = self.cursor or self._broker.receive([binding.topic], "").cursor
        self._bindings.add(binding)

    def delete(self, queue: str) -> None:
        self._bindings = {binding for binding in self._bindings if binding.queue != queue}
        self.inbox = deque(item for item in self.inbox if item[0] != queue)
        if not self._bindings:
            self.cursor = ""

    def poll(self, wait_s: float) -> None:
        """Waits for broadcasts, and fills the inbox.

        An outage only causes a warning. An error would end the remote control of a gevent worker for good.
        """
        try:
            received = self._broker.receive(self.topics, self.cursor, min(wait_s, _LONGEST_POLL_S))
        except BrokerUnavailable as error:
            if not self._is_cut_off:
                logger.warning("no commands or events arrive until the cluster is back: %s", error)
            self._is_cut_off = True
            time.sleep(min(wait_s, _RETRY_PAUSE_S))
            return
        self._is_cut_off = False
        self.accept(received)

    def accept(self, received: ReceivedBroadcasts) -> None:
        """Puts the result of a poll into the inbox. A worker's helper process makes the polls for it."""
        if received.missed:
            logger.warning("some of Celery's commands or events may have been lost")
        self.cursor = received.cursor
        for broadcast in received.messages:
            try:
                message = messages.decode(broadcast.data)
            except ValueError as error:
                logger.warning("a broadcast on %s is ignored: %s", broadcast.topic, error)
                continue
            routing_key = message["properties"].get("delivery_info", {}).get("routing_key") or ""
            bound = (one for one in self._bindings if one.topic == broadcast.topic)
            queues = {one.queue for one in bound if one.pattern is None or re.match(one.pattern, routing_key)}
            self.inbox.extend((queue, message) for queue in queues)
