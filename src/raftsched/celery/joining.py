"""Joins each worker and beat that uses this transport, so that an application needs no further setting.

It acts on those objects alone, and replaces nothing in Celery's classes. The code for a worker or a beat is imported
only when one starts, because a process that only sends must start quickly.

A worker imports the transport before it sends the signal `worker_init`, and reads its bootsteps afterwards. Beat is
joined at the first of these: its banner, the setup of the worker that embeds it, `beat_init`, and its first send.
"""

from typing import Any
from weakref import WeakSet

from celery import signals
from kombu import Connection

from raftsched.celery import sender_internals
from raftsched.celery.options import SCHEME

_joined_beats: WeakSet[Any] = WeakSet()


def install() -> None:
    signals.worker_init.connect(_join_worker)
    signals.celeryd_after_setup.connect(_join_embedded_beat)
    signals.beat_init.connect(_join_beat)


def join_calling_beat() -> None:
    """Each new connection calls this, since beat imports the transport only when it needs its first one."""
    if (beat := sender_internals.calling_beat()) is not None:
        (_join_beat if beat.has_started else _join_at_start)(beat.service)


def _join_worker(sender: Any, **_signal: object) -> None:
    steps = sender.app.steps["consumer"]
    if _is_own(sender.app.connection_for_read()):
        from raftsched.celery.bootstep import IntakeStep

        steps.add(IntakeStep)
    else:
        # An earlier worker of this application may have had another broker.
        steps -= {step for step in steps if getattr(step, "__module__", "") == f"{__package__}.bootstep"}


def _join_embedded_beat(instance: Any, **_signal: object) -> None:
    if (service := sender_internals.embedded_beat(instance)) is not None:
        _join_at_start(service)


def _join_at_start(service: Any) -> None:
    if _is_own(service.app.connection_for_write()):
        sender_internals.before_beat_starts(service, _join_beat)


def _join_beat(sender: Any, **_signal: object) -> None:
    if sender not in _joined_beats and _is_own(sender.app.connection_for_write()):
        from raftsched.celery.beat import service

        _joined_beats.add(sender)
        service.join(sender)


def _is_own(connection: Connection) -> bool:
    with connection:
        return getattr(connection.get_transport_cls(), "driver_type", "") == SCHEME
