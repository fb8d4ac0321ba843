"""The kombu transport: it routes published messages to jobs or broadcasts, and delivers messages to consumers."""

import logging
import math
import time
import uuid
from collections.abc import Callable
from functools import cached_property, partial
from typing import Any, NamedTuple, Protocol

from amqp.protocol import queue_declare_ok_t
from kombu import Connection, serialization
from kombu.transport import TRANSPORT_ALIASES, virtual
from kombu.utils.functional import maybe_list

from raftsched.celery import broadcasts, joining, messages, refusals, retries, revokes, sends
from raftsched.celery.bindings import QueueBinding, bindings_for, digest
from raftsched.celery.broadcasts import Binding, Listener
from raftsched.celery.broker import BrokerUnavailable, broker_for
from raftsched.celery.declarations import LazyDeclaration
from raftsched.celery.jobs import NeedsParts
from raftsched.celery.messages import Message
from raftsched.celery.options import SCHEME, kombu_options, read_options
from raftsched.client.attempt import current
from raftsched.client.errors import InvalidField, PermissionDenied
from raftsched.client.transport import request_ids

logger = logging.getLogger(__name__)

# kombu passes the same properties again when it retries a send. This one keeps the request id between the tries.
_REQUEST_ID = "raftsched_request_id"
# This one keeps the queues, so that all tries have the same.
_ROUTE = "raftsched_route"
# A message that is moved from another broker still says how that broker has encoded its body.
_NOT_STORED = (_REQUEST_ID, _ROUTE, "body_encoding")


class Consumer(NamedTuple):
    """Who gets the messages of a queue. With `no_ack`, a message counts as handled once it is delivered."""

    channel: "Channel"
    tag: str
    callback: Callable[[virtual.Message], object]
    no_ack: bool


class Feed(Protocol):
    """The source of a Celery worker's messages; see intake.py."""

    # Whether the worker has started, and runs its main loop.
    is_serving: bool

    def consumers_changed(self) -> None: ...

    def acknowledged(self, delivery_tag: object) -> None: ...

    def rejected(self, delivery_tag: object, *, requeue: bool) -> None: ...

    def drain(self, timeout_s: float | None) -> None: ...


class Channel(virtual.Channel):  # type: ignore[misc]
    """kombu's base class keeps the exchanges, which only this connection knows. bindings.py keeps the bindings."""

    connection: "Transport"
    supports_fanout = True
    body_encoding = None
    from_transport_options = ()
    # kombu declares a message's queue between `prepare_message` and `basic_publish`.
    _is_publishing = False

    def prepare_message(self, *args: object, **options: object) -> Message:
        message: Message = super().prepare_message(*args, **options)
        self._is_publishing = True
        return message

    def basic_publish(self, message: Message, exchange: str, routing_key: str, **_options: object) -> None:
        self._is_publishing = False
        properties = message["properties"]
        properties["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        if self.connection.is_broadcast(exchange):
            self._broadcast(message, exchange, routing_key)
            return
        sends.guard.get()()
        if _REQUEST_ID not in properties:
            current.note_send((message.get("headers") or {}).get("task") or "a Celery message", None)
            new_id = sends.next_request_id(self.connection.broker.request_ids.new)
            properties |= {_REQUEST_ID: new_id, revokes.SENT_PROPERTY: time.time()}
        stored = message | {"properties": {name: one for name, one in properties.items() if name not in _NOT_STORED}}
        if _ROUTE not in properties:
            properties[_ROUTE] = self._route(exchange, routing_key)
        for queue, suffix in properties[_ROUTE].items():
            request_id = f"{properties[_REQUEST_ID]}/{suffix}"
            if not self._send(stored, queue, request_id) and sends.is_first():
                self._send(stored, queue, f"{request_id}/{properties[revokes.SENT_PROPERTY]}")
        request_ids.succeeded(properties[_REQUEST_ID])

    def _send(self, message: Message, queue: str, request_id: str) -> bool:
        """Creates the message's job, once for each `request_id`. Returns False if another message has used that id."""
        broker = self.connection.broker
        try:
            request = broker.request_for(message, queue, request_id)
        except NeedsParts:
            request = None
        if request is not None:
            job = broker.create(request)
        else:
            from raftsched.celery import large_messages

            job = large_messages.send(broker, message, queue, request_id)
        if job is not None:
            retries.note_sent(message, job)
        return job is not None

    def _route(self, exchange: str, routing_key: str) -> dict[str, str]:
        """Returns the queues of a message, each with the suffix of its request id.

        Other brokers drop a message that has no queue, and this one raises.
        """
        if not exchange:
            return {routing_key: "0"}
        if exchange in self.state.exchanges:
            refusals.check_exchange_type(self.state.exchanges[exchange]["type"], f"exchange {exchange!r}")
        bound = self.connection.bindings.of_exchange(exchange)
        if not (queues := sorted({one.queue for one in bound if self._matches(one, routing_key)})):
            message = f"{routing_key!r} leads to no queue of the exchange {exchange!r}: add one to task_queues"
            raise InvalidField(message, field="routing_key")
        # Another process may repeat this send after the bindings have changed.
        return {queue: digest(queue) for queue in queues}

    def _matches(self, binding: QueueBinding, routing_key: str) -> bool:
        kind = self.exchange_types[binding.exchange_type]
        row = kind.prepare_bind(binding.queue, binding.exchange, binding.routing_key, None)
        return bool(kind.lookup([row], binding.exchange, routing_key or "", None))

    def _broadcast(self, message: Message, exchange: str, routing_key: str) -> None:
        broker, exchange_type = self.connection.broker, self.typeof(exchange).type
        if broadcasts.is_control(exchange) and exchange_type == "fanout" and (task_ids := _revoked_by(message)):
            broker.put_keys(revokes.keys_of(task_ids))
        broker.publish(broadcasts.topic_of(exchange, exchange_type, routing_key), messages.encode(message)[0])

    def queue_bind(
        self, queue: str, exchange: str = "", routing_key: str = "", arguments: object = None, **_options: object
    ) -> None:
        if not self.connection.is_broadcast(exchange):
            binding = self._binding(queue, exchange, routing_key)
            if self._is_publishing and binding.exchange_type == "direct":
                # Celery's usual send declares such a binding and does not use it, so it must cost no call.
                self.connection.bindings.note(binding)
            else:
                self.connection.bindings.bind(binding)
            return
        kind = self.typeof(exchange)
        _, pattern, _ = kind.prepare_bind(queue, exchange, routing_key, arguments)
        self.connection.listener.bind(Binding(queue, broadcasts.topic_of(exchange, kind.type, routing_key), pattern))

    def queue_unbind(
        self, queue: str, exchange: str = "", routing_key: str = "", *_: object, **_options: object
    ) -> None:
        if not self.connection.is_broadcast(exchange):
            self.connection.bindings.unbind(self._binding(queue, exchange, routing_key))

    def _binding(self, queue: str, exchange: str, routing_key: str) -> QueueBinding:
        """An exchange that this connection has not declared has the type of its other bindings, or is direct."""
        exchange = exchange or "amq.direct"
        if exchange in self.state.exchanges:
            exchange_type = self.state.exchanges[exchange]["type"]
        else:
            exchange_type = next(
                (one.exchange_type for one in self.connection.bindings.of_exchange(exchange)), "direct"
            )
        refusals.check_exchange_type(exchange_type, f"exchange {exchange!r}")
        return QueueBinding(queue, exchange, exchange_type, routing_key or "")

    def exchange_delete(self, exchange: str, *_: object, **_options: object) -> None:
        if not self.connection.is_broadcast(exchange):
            self.connection.bindings.unbind_exchange(exchange)
        self.state.exchanges.pop(exchange, None)

    def queue_declare(
        self, queue: str = "", passive: bool = False, **options: object
    ) -> queue_declare_ok_t | LazyDeclaration:
        """A queue needs no creation, so the cluster is called only for its length.

        kombu's Queue, which passes `nowait`, declares itself before a send and ignores the length.
        """
        if not queue or self.connection.listener.has_queue(queue) or broadcasts.is_control(queue):
            return queue_declare_ok_t(queue or f"amq.gen-{uuid.uuid4()}", 0, 0)
        if passive:
            return queue_declare_ok_t(queue, self._size(queue), 0)
        if "nowait" in options:
            return LazyDeclaration(queue, partial(self._size_if_allowed, queue))
        return queue_declare_ok_t(queue, self._size_if_allowed(queue), 0)

    def _size_if_allowed(self, queue: str) -> int:
        """A token that may not read the length may still declare the queue."""
        try:
            return self._size(queue)
        except PermissionDenied as error:
            logger.warning("the length of the queue %s is given as 0: %s", queue, error)
            return 0

    def _size(self, queue: str) -> int:
        return self.connection.broker.size(queue)

    def queue_purge(self, queue: str, **_options: object) -> int:
        return 0 if self.connection.listener.has_queue(queue) else self.connection.broker.purge(queue)

    def queue_delete(self, queue: str, if_empty: bool = False, **_options: object) -> None:
        if self.connection.listener.has_queue(queue):
            self.connection.listener.delete(queue)
        elif not (if_empty and self._size(queue)):
            self.connection.bindings.unbind_queue(queue)
            if not if_empty:
                self.queue_purge(queue)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], object], consumer_tag: str, **_options: object
    ) -> None:
        transport = self.connection
        try:
            if not transport.listener.has_queue(queue):
                refusals.check_queue_count(count := len({queue, *transport.job_queues}))
                refusals.check_queue_order(transport.broker.options.queue_order_strategy, count)
                transport.broker.check_access(queue)
        except (InvalidField, PermissionDenied) as error:
            if transport.feed is None or not transport.feed.is_serving:
                raise
            # The command `add_consumer` has replied already, and an error would end the worker.
            logger.error("the worker cannot add the queue %s: %s", queue, error)
            return
        transport.consumers[queue] = Consumer(self, consumer_tag, callback, no_ack)
        transport.consumers_changed()

    def basic_cancel(self, consumer_tag: str) -> None:
        if not self.closed:
            self.connection.cancel(lambda consumer: consumer.channel is self and consumer.tag == consumer_tag)

    def basic_get(self, queue: str, **_options: object) -> None:
        raise _not_a_worker(queue)

    def basic_ack(self, delivery_tag: object, **_options: object) -> None:
        if not self.closed and (feed := self.connection.feed):
            feed.acknowledged(delivery_tag)

    def basic_reject(self, delivery_tag: object, requeue: bool = False) -> None:
        if not self.closed and (feed := self.connection.feed):
            feed.rejected(delivery_tag, requeue=requeue)

    def close(self) -> None:
        if not self.closed:
            self.connection.cancel(lambda consumer: consumer.channel is self)
        super().close()


class Transport(virtual.Transport):  # type: ignore[misc]
    """One kombu connection. Raises InvalidField for a release or a setting that it cannot honour."""

    Channel = Channel
    driver_type = driver_name = SCHEME
    can_parse_url = True
    connection_errors = recoverable_connection_errors = (BrokerUnavailable,)
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(("direct", "topic", "fanout"))
    )

    def __init__(self, client: Connection, **options: object) -> None:
        super().__init__(client, **options)
        refusals.check_release()
        if client.alt:
            raise InvalidField("must be one URL, with slashes between the nodes", field="broker_url")
        url = client.hostname or ""
        self.broker = broker_for(url, read_options(url, client.transport_options, client.ssl))
        client.transport_options = {**client.transport_options, **kombu_options(url)}
        self.listener, self.bindings = Listener(self.broker), bindings_for(self.broker)
        # By queue.
        self.consumers: dict[str, Consumer] = {}
        # Set on the main connection of a Celery worker. Only that connection can consume jobs.
        self.feed: Feed | None = None
        joining.join_calling_beat()

    def driver_version(self) -> str:
        # Finding it would slow every first send.
        from raftsched.common.version import VERSION

        return VERSION

    def as_uri(self, uri: str, *_masking: object) -> str:
        """Returns the URL unchanged. It has no password to mask, and kombu would escape its colons."""
        return uri

    def establish_connection(self) -> "Transport":
        """Calls the cluster, because health checks rely on `ensure_connection`."""
        for app in self.broker.apps:
            refusals.check_app(app)
        self.broker.check_connection()
        super().establish_connection()
        return self

    def is_broadcast(self, exchange: str) -> bool:
        return bool(exchange) and (broadcasts.is_control(exchange) or exchange in self._event_exchanges)

    @cached_property
    def _event_exchanges(self) -> set[str]:
        return broadcasts.event_exchanges(self.broker)

    @property
    def job_queues(self) -> list[str]:
        """The consumed queues whose messages are jobs."""
        return [queue for queue in self.consumers if not self.listener.has_queue(queue)]

    def cancel(self, matches: Callable[[Consumer], bool]) -> None:
        self.consumers = {queue: consumer for queue, consumer in self.consumers.items() if not matches(consumer)}
        self.consumers_changed()

    def consumers_changed(self) -> None:
        if self.feed is not None:
            self.feed.consumers_changed()

    def deliver(self, queue: str, message: Message, delivery_tag: object = None) -> None:
        """Passes a message to the queue's consumer."""
        consumer = self.consumers[queue]
        message["properties"]["delivery_tag"] = delivery_tag
        consumer.callback(consumer.channel.message_to_python(message))
        if consumer.no_ack:
            consumer.channel.basic_ack(delivery_tag)

    def deliver_broadcast(self) -> bool:
        """Delivers the next message of the listener's inbox, and returns whether there was one."""
        while self.listener.inbox:
            queue, message = self.listener.inbox.popleft()
            if queue in self.consumers:
                self.deliver(queue, message)
                return True
        return False

    def drain_events(self, _connection: object, timeout: float | None = None) -> None:
        """Waits for messages, or raises TimeoutError. kombu counts replies by these calls, so each delivers one."""
        if self.feed is not None:
            self.feed.drain(timeout)
            return
        if queues := self.job_queues:
            raise _not_a_worker(queues[0])
        left_s = math.inf if timeout is None else timeout
        deadline_s, is_first = time.monotonic() + left_s, True
        while not self.deliver_broadcast():
            if left_s <= 0 and not is_first:
                raise TimeoutError
            if self.consumers:
                self.listener.poll(max(left_s, 0.0))
            else:
                time.sleep(min(max(left_s, 0.0), 1.0))
            left_s, is_first = deadline_s - time.monotonic(), False


def _not_a_worker(queue: str) -> InvalidField:
    return InvalidField("can be consumed only on the connection of a Celery worker", field=f"queue {queue!r}")


def _revoked_by(message: Message) -> list[object]:
    """Returns the ids that a control command revokes. This process has just serialized the command itself."""
    kind = message["content-type"]
    command = serialization.loads(message["body"], kind, message["content-encoding"], accept={kind})
    if not isinstance(command, dict) or command.get("method") not in ("revoke", "terminate"):
        return []
    return list(maybe_list((command.get("arguments") or {}).get("task_id")) or ())


# _raftsched_kombu.py does this at Python's start, unless the package is merely on the path and not installed.
TRANSPORT_ALIASES.setdefault(SCHEME, f"{__name__}:Transport")
joining.install()
