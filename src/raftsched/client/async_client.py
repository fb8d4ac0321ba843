"""The asyncio client: its connections and the index that its reads wait for. The `*_calls.py` files add its calls."""

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import nullcontext
from types import TracebackType
from typing import Any, Self, TypeVar

import grpc

from raftsched.client import tracing
from raftsched.client.audit import AuditCalls
from raftsched.client.calls.alert_calls import AlertCalls
from raftsched.client.calls.backfill_calls import BackfillCalls
from raftsched.client.calls.bulk_calls import BulkCalls
from raftsched.client.calls.calendar_calls import CalendarCalls
from raftsched.client.calls.cluster_calls import ClusterCalls
from raftsched.client.calls.create_calls import CreateCalls
from raftsched.client.calls.ensure_calls import EnsureCalls
from raftsched.client.calls.event_calls import EventCalls
from raftsched.client.calls.execution_calls import ExecutionCalls
from raftsched.client.calls.forecast_calls import ForecastCalls
from raftsched.client.calls.gathered import GatheredCreates, GatheredKeys
from raftsched.client.calls.job_calls import JobCalls
from raftsched.client.calls.key_calls import KeyCalls
from raftsched.client.calls.limit_calls import LimitCalls
from raftsched.client.calls.search_calls import SearchCalls
from raftsched.client.calls.waiting import WaitCalls
from raftsched.client.errors import RaftschedError
from raftsched.client.explanations import ExplainCalls
from raftsched.client.queues import QueueCalls
from raftsched.client.transport.addresses import chosen_addresses
from raftsched.client.transport.channels import ChannelPool, Stubs, checked_timeout
from raftsched.v1 import job_pb2

T = TypeVar("T")
M = TypeVar("M")


class Client(
    EventCalls,
    AlertCalls,
    JobCalls,
    SearchCalls,
    EnsureCalls,
    ExecutionCalls,
    ClusterCalls,
    AuditCalls,
    BackfillCalls,
    BulkCalls,
    CreateCalls,
    CalendarCalls,
    ExplainCalls,
    ForecastCalls,
    QueueCalls,
    KeyCalls,
    LimitCalls,
    WaitCalls,
):
    """The asyncio client of a cluster. Use it as an async context manager, or close it.

    Args:
        addresses: The nodes, as "host:port"; any of them will do. The default is RAFTSCHED_NODES (separated by blanks
            or commas), or else the nodes of `raftsched dev`.
        namespace: The namespace of calls that name none.
        timeout_s: A call is retried on other nodes until one answers or this time has passed.
        credentials: TLS credentials. Without them, connections are not encrypted.
        caller: The name that the audit trail shows for this client's changes, marked as its own statement. The default
            is RAFTSCHED_CALLER, or else user@host. An empty name states nothing.

    Many methods share these arguments:
        job_id, job, workflow: An id, or as a string a name in the client's namespace.
        request_id: Makes a change happen once, however often it is sent. The client makes up an id for its own retries.
            Pass your own to repeat a call safely after an error or a restart.
        linearizable: Makes a read see every client's changes. Otherwise a read sees at least this client's changes,
            whichever node answers.
        page_size: The number of items that a listing fetches at a time, up to 1,000.

    Every method may raise a RaftschedError. All coroutines of an event loop may share a client. Two loops that run at
    the same time may not: that raises OtherEventLoop. Threads share a SyncClient.
    """

    def __init__(
        self,
        addresses: Sequence[str] | None = None,
        namespace: str = "default",
        *,
        timeout_s: float = 30.0,
        credentials: grpc.ChannelCredentials | None = None,
        caller: str | None = None,
    ) -> None:
        self._pool = ChannelPool(chosen_addresses(addresses), credentials, caller)
        self.namespace = namespace
        self._timeout_s = checked_timeout(timeout_s)
        self._creates = GatheredCreates(self._pool, timeout_s)
        self._keys = GatheredKeys(self._pool, timeout_s)
        # The highest Raft index in any answer: reads ask for at least that.
        self._index = 0

    @property
    def addresses(self) -> tuple[str, ...]:
        """The nodes that this client knows."""
        return self._pool.addresses

    async def close(self) -> None:
        """Closes the connections; calls under way fail with ClientClosed."""
        self._creates.close()
        self._keys.close()
        await self._pool.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    def _read(self, linearizable: bool) -> job_pb2.ReadOptions:
        return job_pb2.ReadOptions(linearizable=linearizable, min_index=self._index)

    async def _call(self, method: Callable[[Stubs], Any], request: Any, work_s: float = 0.0) -> Any:
        answer = await self._pool.call(method, request, timeout_s=self._timeout_s + work_s, work_s=work_s)
        self._index = max(self._index, getattr(answer, "index", 0))
        return answer

    async def _mutate(self, method: Callable[[Stubs], Any], request: Any, work_s: float = 0.0) -> Any:
        try:
            with tracing.spans.call(request) if tracing.spans else nullcontext():
                return await self._call(method, request, work_s)
        except RaftschedError as error:
            self._refused(error, request.request_id)
            raise

    async def _create(self, request: job_pb2.CreateJobRequest) -> job_pb2.CreateJobResponse:
        if tracing.spans is not None:
            # A call carries one trace context, so traced creates are not gathered.
            single: job_pb2.CreateJobResponse = await self._mutate(lambda stubs: stubs.jobs.CreateJob, request)
            return single
        try:
            answer: job_pb2.CreateJobResponse = await self._creates.call(request)
        except RaftschedError as error:
            self._refused(error, request.request_id)
            raise
        self._index = max(self._index, answer.index)
        return answer

    def _refused(self, error: RaftschedError, request_id: str) -> None:
        """Reads that follow see what it was refused for, such as the job that has the name."""
        error.request_id = request_id
        self._index = max(self._index, int(error.metadata.get("index", 0)))

    async def _pages(
        self,
        method: Callable[[Stubs], Any],
        request: Any,
        linearizable: bool,
        items: Callable[[Any], Iterable[M]],
        value: Callable[[M], T],
    ) -> AsyncIterator[T]:
        while True:
            request.read.CopyFrom(self._read(linearizable))
            page = await self._call(method, request)
            for item in items(page):
                yield value(item)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token
