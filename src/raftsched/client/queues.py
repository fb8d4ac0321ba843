"""A queue, with its counts and rates."""

from dataclasses import dataclass
from datetime import datetime, timedelta

from raftsched.client.messages.fields import optional_time, span_value
from raftsched.v1 import queue_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueRates:
    """Executions a second in the whole cluster. `failed_per_s` counts attempts."""

    ready_per_s: float
    leased_per_s: float
    succeeded_per_s: float
    failed_per_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Queue:
    """A queue. Jobs that wait for their time, and retries in their backoff, are not ready."""

    name: str
    ready: int
    running: int
    workers: int
    # Right to a second; None if nothing is ready.
    oldest_ready_age: timedelta | None
    # Over the last minute.
    rates: QueueRates
    paused: bool
    pause_time: datetime | None
    paused_by: str
    pause_note: str


def rates_value(rates: queue_pb2.QueueRates) -> QueueRates:
    return QueueRates(
        ready_per_s=rates.ready_per_s,
        leased_per_s=rates.leased_per_s,
        succeeded_per_s=rates.succeeded_per_s,
        failed_per_s=rates.failed_per_s,
    )


def queue_value(queue: queue_pb2.QueueStatus) -> Queue:
    return Queue(
        name=queue.name,
        ready=queue.ready,
        running=queue.running,
        workers=queue.workers,
        oldest_ready_age=span_value(queue.oldest_ready_age) if queue.HasField("oldest_ready_age") else None,
        rates=rates_value(queue.rates),
        paused=queue.HasField("pause"),
        pause_time=optional_time(queue.pause, "pause_time"),
        paused_by=queue.pause.paused_by,
        pause_note=queue.pause.note,
    )
