"""The client's calls about queues and their workers, with their values."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import datetime, timedelta

from raftsched.client.calls.part import ClientPart
from raftsched.client.cluster_values import WorkerStatus
from raftsched.client.messages import convert
from raftsched.client.messages.fields import build, optional_time, span_value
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


class QueueCalls(ClientPart):
    """A part of Client."""

    def queues(
        self, *, prefix: str = "", busy: bool = False, page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[Queue]:
        """The queues whose names begin with `prefix`, by name. `busy` leaves out idle queues that are not paused."""
        request = build(queue_pb2.ListQueuesRequest, prefix=prefix, busy=busy, page_size=page_size)
        return self._pages(
            lambda stubs: stubs.queues.ListQueues, request, linearizable, lambda page: page.queues, _queue
        )

    async def get_queue(self, name: str, *, linearizable: bool = False) -> Queue:
        """The queue with that name. Raises QueueNotFound."""
        request = build(queue_pb2.GetQueueRequest, name=name, read=self._read(linearizable))
        return _queue((await self._call(lambda stubs: stubs.queues.GetQueue, request)).queue)

    async def pause_queue(self, name: str, *, note: str = "", request_id: str | None = None) -> Queue:
        """Stops leasing from a queue. Its jobs still fire, and leased executions go on. Raises QueueNotFound."""
        request = build(queue_pb2.PauseQueueRequest, name=name, note=note, request_id=convert.request_id(request_id))
        return _queue((await self._mutate(lambda stubs: stubs.queues.PauseQueue, request)).queue)

    async def resume_queue(self, name: str, *, request_id: str | None = None) -> Queue:
        """Lets workers lease from a queue again; harmless if it is not paused. Raises QueueNotFound."""
        request = build(queue_pb2.ResumeQueueRequest, name=name, request_id=convert.request_id(request_id))
        return _queue((await self._mutate(lambda stubs: stubs.queues.ResumeQueue, request)).queue)

    def workers(
        self, *, queue: str = "", page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[WorkerStatus]:
        """The connected workers, or only those of one queue, in order of session."""
        request = build(queue_pb2.ListWorkersRequest, queue=queue, page_size=page_size)
        return self._pages(
            lambda stubs: stubs.queues.ListWorkers,
            request,
            linearizable,
            lambda page: page.workers,
            convert.worker_value,
        )


def rates_value(rates: queue_pb2.QueueRates) -> QueueRates:
    return QueueRates(
        ready_per_s=rates.ready_per_s,
        leased_per_s=rates.leased_per_s,
        succeeded_per_s=rates.succeeded_per_s,
        failed_per_s=rates.failed_per_s,
    )


def _queue(queue: queue_pb2.QueueStatus) -> Queue:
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
