"""Client methods for queues, their workers, and the statistics of handlers."""

from collections.abc import AsyncIterator, Iterable
from datetime import timedelta
from itertools import islice

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.fields import assign, build, extend, member_name, set_duration
from raftsched.client.messages.filters import ALL_NAMESPACES
from raftsched.client.types.cluster_values import Host, WorkerStatus
from raftsched.client.types.handler_stats import HandlerOrder, HandlerReport, HandlerStats
from raftsched.client.types.queues import (
    Queue,
    QueueHistoryStep,
    QueueOutlook,
    history_values,
    outlook_value,
    queue_value,
)
from raftsched.v1 import queue_pb2

_PAGE_SIZE_MAX = 1_000


class QueueCalls(ClientPart):
    """The queue methods of Client."""

    def queues(
        self, *, prefix: str = "", busy: bool = False, page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[Queue]:
        """Lists the queues whose names start with `prefix`, by name.

        With `busy`, it lists only queues that are paused, or have ready or running executions.
        """
        request = build(queue_pb2.ListQueuesRequest, prefix=prefix, busy=busy, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.queues.ListQueues, request, linearizable)
        return self._items(pages, lambda page: map(queue_value, page.queues))

    async def get_queue(self, name: str, *, linearizable: bool = False) -> Queue:
        """Returns the queue with this name. Raises QueueNotFound."""
        request = build(queue_pb2.GetQueueRequest, name=name, read=self._read(linearizable))
        return queue_value((await self._call(lambda stubs: stubs.queues.GetQueue, request)).queue)

    async def queue_history(self, name: str, *, linearizable: bool = False) -> list[QueueHistoryStep]:
        """Returns the queue's statistics for the last 24 hours, in ten-minute intervals, oldest first.

        Raises QueueNotFound.
        """
        request = build(queue_pb2.GetQueueHistoryRequest, name=name, read=self._read(linearizable))
        return history_values(await self._call(lambda stubs: stubs.queues.GetQueueHistory, request))

    async def queue_outlook(self, name: str, *, linearizable: bool = False) -> QueueOutlook:
        """Counts the queue's retrying executions and scheduled jobs. Raises QueueNotFound."""
        request = build(queue_pb2.GetQueueOutlookRequest, name=name, read=self._read(linearizable))
        return outlook_value(await self._call(lambda stubs: stubs.queues.GetQueueOutlook, request))

    async def demand(self, *queues: str, linearizable: bool = False) -> int:
        """Returns how many handler slots the queues could keep busy now. Paused and throttled work does not count.

        Between two jobs, the result is the recent mean of busy slots, and at least 1. It is 0 after five idle minutes.
        While a node is overloaded, the result is capped at the slots that the queues' workers already have.
        """
        request = build(queue_pb2.GetDemandRequest, read=self._read(linearizable))
        extend(request, "queues", queues)
        return (await self._call(lambda stubs: stubs.queues.GetDemand, request)).demand

    async def pause_queue(self, name: str, *, note: str = "", request_id: str | None = None) -> Queue:
        """Stops leasing from a queue. Its jobs still fire, and leased executions continue. Raises QueueNotFound."""
        request = build(queue_pb2.PauseQueueRequest, name=name, note=note, request_id=self._request_id(request_id))
        return queue_value((await self._mutate(lambda stubs: stubs.queues.PauseQueue, request)).queue)

    async def resume_queue(self, name: str, *, request_id: str | None = None) -> Queue:
        """Lets workers lease from a queue again. Does nothing if the queue is not paused. Raises QueueNotFound."""
        request = build(queue_pb2.ResumeQueueRequest, name=name, request_id=self._request_id(request_id))
        return queue_value((await self._mutate(lambda stubs: stubs.queues.ResumeQueue, request)).queue)

    def workers(
        self, *, queue: str = "", page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[WorkerStatus]:
        """Lists the connected workers, or only those that serve `queue`, by session id."""
        request = build(queue_pb2.ListWorkersRequest, queue=queue, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.queues.ListWorkers, request, linearizable)
        return self._items(pages, lambda page: (from_message(WorkerStatus, one) for one in page.workers))

    async def hosts(
        self, names: Iterable[str] = (), *, handler: str = "shell.run", linearizable: bool = False
    ) -> list[Host]:
        """Says whether these queues can run the handler's jobs. Without names, it returns the namespace's hosts.

        A host is a queue with scheduled shell jobs that are named after it.
        """
        read = self._read(linearizable)
        request = build(queue_pb2.ListHostsRequest, namespace=self.namespace, handler=handler, read=read)
        extend(request, "names", names)
        response = await self._call(lambda stubs: stubs.queues.ListHosts, request)
        return [from_message(Host, host) for host in response.hosts]

    async def handler_stats(
        self,
        *,
        namespace: str = ALL_NAMESPACES,
        handler: str = "",
        text: str = "",
        period: timedelta | float | None = None,
        order: HandlerOrder = HandlerOrder.SLOWDOWN,
        limit: int = 100,
        linearizable: bool = False,
    ) -> HandlerReport:
        """Returns each handler's rate, failures, waits and run times, beside those of the day before.

        `namespace` is all by default. `handler` matches a whole name, and `text` a part of one. `period` is 10 minutes,
        1 hour or 24 hours; by default, the longest that leaves earlier history.
        """
        namespace = "" if namespace == ALL_NAMESPACES else namespace
        request = build(queue_pb2.ListHandlerStatsRequest, namespace=namespace, handler=handler, text=text)
        if not isinstance(limit, int) or limit < 1:
            raise InvalidField("must be a whole number of at least 1", field="limit")
        request.page_size = min(limit, _PAGE_SIZE_MAX)
        assign(request, "order", f"HANDLER_ORDER_{member_name(HandlerOrder, order, 'order')}")
        if period is not None:
            set_duration(request.period, period, "period")
        found: dict[tuple[str, str], queue_pb2.HandlerStats] = {}
        pages = []
        async for page in self._pages(lambda stubs: stubs.queues.ListHandlerStats, request, linearizable):
            pages.append(page)
            # A handler whose place changes between two pages may be on both.
            found |= {(one.namespace, one.handler): one for one in page.handlers}
            if len(found) >= limit:
                break
        handlers = tuple(from_message(HandlerStats, one) for one in islice(found.values(), limit))
        return from_message(HandlerReport, pages[0], handlers=handlers)
