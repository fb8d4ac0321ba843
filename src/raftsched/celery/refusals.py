"""Refuses the releases and settings of Celery that the transport cannot honour. Each error names the setting."""

import re

import celery
from celery import Celery
from kombu import Queue
from kombu.common import Broadcast

from raftsched.client.errors import InvalidField, NodeTooOld
from raftsched.common import system
from raftsched.model import levels, limits

# internals.py is tested with these releases. The extra `celery` names the same range.
SUPPORTED_RELEASES = ("5.5", "5.6", "5.7")
_REFUSED_SETTINGS = {
    "control_queue_durable": "commands reach only the workers that are running",
    "event_queue_durable": "events reach only the monitors that are running",
}
# These attributes of a kombu Queue become arguments for RabbitMQ.
_QUEUE_LIMITS = ("expires", "message_ttl", "max_length", "max_length_bytes")
_HONOURED_QUEUE_ARGUMENTS = ("x-max-priority", "x-queue-type", "x-queue-mode", "x-ha-policy")


def check_release(version: str = celery.__version__) -> None:
    if ".".join(version.split(".")[:2]) not in SUPPORTED_RELEASES:
        first, last = SUPPORTED_RELEASES[0], SUPPORTED_RELEASES[-1]
        raise InvalidField(f"{version} is not supported: install a release from {first} to {last}", field="celery")


def check_app(app: Celery) -> None:
    """Checks the settings that concern senders as well as workers."""
    backend = app.backend_cls or app.conf.result_backend
    # Where the package is installed, its entry point has replaced `rpc://`.
    is_rpc = isinstance(backend, str) and re.match(r"rpc\b(?!\.)|celery\.backends\.rpc", backend)
    if re.match(r"amqps?\b(?!\.)", str(backend)) or (is_rpc and type(app.backend).__module__ == "celery.backends.rpc"):
        raise InvalidField("cannot send results as messages: set it to the broker's URL", field="result_backend")
    for name, reason in _REFUSED_SETTINGS.items():
        if app.conf.get(name):
            raise InvalidField(f"must be False: {reason}", field=name)
    for queue in app.amqp.queues.values():
        _check_queue(queue)


def _check_queue(queue: Queue) -> None:
    field = f"task_queues[{queue.alias or queue.name!r}]"
    for exchange in (queue.exchange, *(binding.exchange for binding in queue.bindings)):
        check_exchange_type(exchange_type := getattr(exchange, "type", "direct"), field)
        if exchange_type == "fanout" and (isinstance(queue, Broadcast) or queue.auto_delete or queue.exclusive):
            message = "is a broadcast queue, but a task runs on one worker: give each receiver a lasting, named Queue"
            raise InvalidField(message, field=field)
    refused = [name for name in _QUEUE_LIMITS if getattr(queue, name) is not None]
    refused += [name for name in queue.queue_arguments or () if name not in _HONOURED_QUEUE_ARGUMENTS]
    if refused:
        raise InvalidField(f"has {refused[0]}, which only RabbitMQ can honour: remove it", field=field)


def check_exchange_type(exchange_type: str, field: str) -> None:
    if exchange_type not in ("direct", "topic", "fanout"):
        raise InvalidField(f"has a {exchange_type} exchange: use a direct, topic or fanout exchange", field=field)


def check_worker(app: Celery, pool: object) -> None:
    if system.IS_WINDOWS:
        raise InvalidField("cannot run a Celery worker on Windows: use WSL or a container", field="broker_transport")
    if "eventlet" in type(pool).__module__:
        raise InvalidField("eventlet is not supported: use gevent, threads, prefork or solo", field="worker_pool")
    check_queue_count(len(app.amqp.queues.consume_from))


def check_queue_count(count: int) -> None:
    if count > limits.SESSION_QUEUES_MAX:
        message = f"a worker can serve {limits.SESSION_QUEUES_MAX} queues, not {count}: divide them with -Q"
        raise InvalidField(message, field="task_queues")


def check_queue_order(strategy: str, count: int) -> None:
    if count > 1 and strategy != "round_robin":
        message = (
            f"{strategy!r} cannot be honoured by a worker with several queues, which get equal shares of its slots. "
            'Give the urgent queue workers of its own with -Q, or set "round_robin" to accept equal shares. Priorities '
            "do not help, because they apply only within a queue"
        )
        raise InvalidField(message, field="broker_transport_options['queue_order_strategy']")


def check_level(level: int, setting: str = "broker_transport") -> None:
    """Raises NodeTooOld for a cluster that lacks features on which the transport and the result backend rely."""
    if level < levels.LOWEST:
        release = levels.RELEASE_OF_LEVEL[levels.LOWEST]
        raise NodeTooOld(
            f"needs raftsched {release} or later on every node, and no [upgrade] hold = true", field=setting
        )
