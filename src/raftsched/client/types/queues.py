"""The values that describe a queue: its counts, rates and history."""

from datetime import UTC, datetime, timedelta

from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.fields import duration_value, optional_time
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import queue_pb2


@frozen(kw_only=True)
class QueueRates:
    """Executions per second, across the whole cluster. `failed_per_s` counts failed attempts."""

    ready_per_s: float
    leased_per_s: float
    succeeded_per_s: float
    failed_per_s: float


@frozen(kw_only=True)
class Queue:
    """A queue's current counts and rates.

    `ready` counts the executions that are waiting for a worker. It excludes jobs that are not due yet, and retries that
    are still in their backoff.
    """

    name: str
    ready: int
    running: int
    workers: int
    # How long the oldest ready execution has waited, accurate to a second; None if nothing is ready.
    oldest_ready_age: timedelta | None
    # The throughput over the last minute.
    rates: QueueRates
    paused: bool
    pause_time: datetime | None
    paused_by: str
    pause_note: str


@frozen(kw_only=True)
class QueueHistoryStep:
    """A queue's statistics for one time interval. Waits and durations are None if none was measured."""

    start_time: datetime
    length: timedelta
    succeeded: int
    # The number of attempts that failed or timed out.
    failed: int
    # The mean time from an execution's due time to its first lease.
    mean_wait: timedelta | None
    longest_wait: timedelta | None
    mean_duration: timedelta | None
    longest_duration: timedelta | None


@frozen(kw_only=True)
class QueueOutlook:
    """Counts of a queue's work that is not due yet.

    An `_is_partial` flag means that the count is only a lower bound.
    """

    # The number of executions that are waiting for their retry backoff to end.
    retrying: int
    # The number of jobs whose next run is in the future.
    scheduled: int
    retrying_is_partial: bool
    scheduled_is_partial: bool


def history_values(history: queue_pb2.GetQueueHistoryResponse) -> list[QueueHistoryStep]:
    return [
        QueueHistoryStep(
            start_time=step.start_time.ToDatetime(UTC),
            length=duration_value(history.step_length),
            succeeded=step.succeeded,
            failed=step.failed,
            mean_wait=duration_value(step.mean_wait) if step.HasField("mean_wait") else None,
            longest_wait=duration_value(step.longest_wait) if step.HasField("longest_wait") else None,
            mean_duration=duration_value(step.mean_duration) if step.HasField("mean_duration") else None,
            longest_duration=duration_value(step.longest_duration) if step.HasField("longest_duration") else None,
        )
        for step in history.steps
    ]


def outlook_value(outlook: queue_pb2.GetQueueOutlookResponse) -> QueueOutlook:
    return from_message(QueueOutlook, outlook)


def rates_value(rates: queue_pb2.QueueRates) -> QueueRates:
    return from_message(QueueRates, rates)


def queue_value(queue: queue_pb2.QueueStatus) -> Queue:
    return from_message(
        Queue,
        queue,
        paused=queue.HasField("pause"),
        pause_time=optional_time(queue.pause, "pause_time"),
        paused_by=queue.pause.paused_by,
        pause_note=queue.pause.note,
    )
