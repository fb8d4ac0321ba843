"""Ties the intake to a Celery worker's start, event loop and shutdown. joining.py adds this step."""

from typing import Any

from celery import bootsteps

from raftsched.celery import refusals
from raftsched.celery.intake import Intake
from raftsched.celery.internals import WorkerConsumer
from raftsched.celery.results import backend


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
        backend.check_cluster(consumer.app)
        self._intake.attach(transport)

    def register_with_event_loop(self, _consumer: WorkerConsumer, hub: Any) -> None:
        self._intake.register(hub)

    def stop(self, _consumer: WorkerConsumer) -> None:
        self._intake.detach()

    terminate = stop

    def shutdown(self, _consumer: WorkerConsumer) -> None:
        self._intake.close()
