"""Adds the intake to every Celery worker that uses this transport, so that an application needs no further setting.

Celery imports the transport before it sends the signal `worker_init`, and reads the application's bootsteps afterwards.
"""

from typing import Any

from celery import bootsteps, signals

from raftsched.celery import refusals
from raftsched.celery.intake import Intake
from raftsched.celery.internals import WorkerConsumer
from raftsched.celery.options import SCHEME


class IntakeStep(bootsteps.StartStopStep):  # type: ignore[misc]
    """Celery may stop and start a step several times. It calls `shutdown` once, after the pool has stopped."""

    requires = ("celery.worker.consumer.connection:Connection",)

    def __init__(self, consumer: WorkerConsumer, **options: object) -> None:
        super().__init__(consumer, **options)
        refusals.check_app(consumer.app)
        refusals.check_worker(consumer.app, consumer.pool)
        self._intake = Intake(consumer)

    def start(self, consumer: WorkerConsumer) -> None:
        transport = consumer.connection.transport
        refusals.check_level(transport.broker.cluster_level())
        self._intake.attach(transport)

    def register_with_event_loop(self, _consumer: WorkerConsumer, hub: Any) -> None:
        self._intake.register(hub)

    def stop(self, _consumer: WorkerConsumer) -> None:
        self._intake.detach()

    terminate = stop

    def shutdown(self, _consumer: WorkerConsumer) -> None:
        self._intake.close()


def install() -> None:
    signals.worker_init.connect(_add_step)


def _add_step(sender: Any, **_signal: object) -> None:
    steps = sender.app.steps["consumer"]
    with sender.app.connection_for_read() as connection:
        if getattr(connection.get_transport_cls(), "driver_type", "") == SCHEME:
            steps.add(IntakeStep)
        else:
            steps.discard(IntakeStep)
