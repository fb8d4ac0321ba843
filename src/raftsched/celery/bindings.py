"""Shares the bindings of queues to exchanges through the cluster, so that a send reaches other services' queues too.

A binding is a member of two sets: its exchange's, which a send reads, and its queue's, which a delete reads. It stays
until it is unbound or its queue is deleted. Celery's usual send names its queue, and calls nothing here.
"""

import hashlib
import json
import logging
from collections.abc import Iterable, Iterator
from functools import cache
from math import inf
from typing import NamedTuple

from kombu import Queue

from raftsched.celery.broker import Broker
from raftsched.client.errors import DisksNearlyFull, PermissionDenied

logger = logging.getLogger(__name__)


class QueueBinding(NamedTuple):
    """`exchange_type` says how `routing_key` is matched, since a sender may know only the exchange's name."""

    queue: str
    exchange: str
    exchange_type: str
    routing_key: str

    @property
    def member(self) -> str:
        return digest(self.queue, self.exchange, self.routing_key)

    @property
    def sets(self) -> tuple[str, str]:
        return _set_of("exchange", self.exchange), _set_of("queue", self.queue)


class Bindings:
    """The bindings of one cluster and namespace, as one process sees them; see `bindings_for`.

    Threads need no lock, since each step is one operation on a dict or a set.
    """

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        # What this process has declared and the cluster may lack, by member.
        self._unshared: dict[str, QueueBinding] = {}
        # The members that this process has unbound. They no longer count, even if `task_queues` has them.
        self._unbound: set[str] = set()
        self._warnings: set[str] = set()

    def note(self, binding: QueueBinding) -> None:
        """Declares a binding without a call. This process's next send through its exchange shares it."""
        self._unshared[binding.member] = binding
        self._unbound.discard(binding.member)

    def bind(self, binding: QueueBinding) -> None:
        self.note(binding)
        # Reading first saves a commit, and lets a worker start while the cluster refuses writes.
        self._share([binding], self._read(_set_of("queue", binding.queue)))

    def of_exchange(self, exchange: str) -> list[QueueBinding]:
        """Returns all that were bound before this call, and those of this process's `task_queues`."""
        declared = [one for one in list(self._unshared.values()) if one.exchange == exchange]
        shared = self._read(_set_of("exchange", exchange))
        self._share(declared, shared)
        return [*shared, *declared, *(one for one in self._configured() if one.exchange == exchange)]

    def unbind(self, binding: QueueBinding) -> None:
        self._remove([binding])

    def unbind_queue(self, queue: str) -> None:
        known = [*self._unshared.values(), *self._configured(), *self._read(_set_of("queue", queue))]
        self._remove({one for one in known if one.queue == queue})

    def unbind_exchange(self, exchange: str) -> None:
        self._remove({*self.of_exchange(exchange)})

    def _configured(self) -> Iterator[QueueBinding]:
        queues = [queue for app in self._broker.apps for queue in list(app.amqp.queues.values())]
        found = (one for queue in queues for one in _bindings_of(queue))
        return (one for one in found if not (self._unbound and one.member in self._unbound))

    def _read(self, set_name: str) -> list[QueueBinding]:
        return [QueueBinding(*json.loads(value)) for _, value in self._broker.members(set_name)]

    def _share(self, bindings: list[QueueBinding], shared: list[QueueBinding]) -> None:
        for binding in bindings:
            try:
                if binding not in shared:
                    self._join(binding)
            except (DisksNearlyFull, PermissionDenied) as error:
                self._warn(binding, str(error))
            else:
                self._unshared.pop(binding.member, None)

    def _join(self, binding: QueueBinding) -> None:
        from raftsched.client.types.key_values import KeyWrite

        value = json.dumps(binding).encode()
        self._broker.write_keys([KeyWrite.join(name, binding.member, value, keep=inf) for name in binding.sets])

    def _remove(self, bindings: Iterable[QueueBinding]) -> None:
        from raftsched.client.types.key_values import KeyWrite

        for binding in bindings:
            self._unshared.pop(binding.member, None)
            self._unbound.add(binding.member)
            if binding.member in {one.member for one in self._read(_set_of("queue", binding.queue)) or ()}:
                self._broker.write_keys([KeyWrite.leave(name, binding.member) for name in binding.sets])

    def _warn(self, binding: QueueBinding, reason: str) -> None:
        if binding.member not in self._warnings:
            self._warnings.add(binding.member)
            logger.warning(
                "the binding of the queue %r to the exchange %r cannot be shared, so only senders that have it in "
                "task_queues reach that queue through it. Restart this process once the cause is gone: %s",
                binding.queue,
                binding.exchange,
                reason,
            )


bindings_for = cache(Bindings)


def digest(*names: str) -> str:
    """Stands for names of any length, in a key or a request id."""
    return hashlib.sha256(json.dumps(names).encode()).hexdigest()[:24]


def _set_of(kind: str, name: str) -> str:
    return f"celery/bindings/{kind}/{digest(name)}"


def _bindings_of(queue: Queue) -> Iterator[QueueBinding]:
    for one in () if queue.no_declare else (queue, *queue.bindings):
        if one.exchange is not None and one.exchange.name:
            yield QueueBinding(queue.name, one.exchange.name, one.exchange.type or "direct", one.routing_key or "")
