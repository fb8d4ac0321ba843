"""The base class of the parts of Client: it sends their requests, and keeps the index that reads wait for."""

from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import nullcontext
from typing import Protocol, TypeVar

from raftsched.client import tracing
from raftsched.client.calls.gathered import GatheredCreates, GatheredKeys
from raftsched.client.errors import RaftschedError
from raftsched.client.transport import stand_in
from raftsched.client.transport.channels import ChannelPool
from raftsched.client.transport.stubs import Answer, Method, Request
from raftsched.v1 import job_pb2


class _Change(Protocol):
    request_id: str

    def ClearField(self, field_name: str, /) -> None: ...


class _Listing(Protocol):
    read: job_pb2.ReadOptions
    page_token: str


class _Page(Protocol):
    next_page_token: str


Change = TypeVar("Change", bound=_Change)
Listing = TypeVar("Listing", bound=_Listing)
Page = TypeVar("Page", bound=_Page)
T = TypeVar("T")


class ClientPart:
    """Client sets the attributes."""

    namespace: str
    _pool: ChannelPool
    _timeout_s: float
    _creates: GatheredCreates
    _keys: GatheredKeys
    _highest_index = 0

    @property
    def _index(self) -> int:
        """The highest Raft index in any answer: reads ask for at least that. A stand-in's indexes are another log's."""
        return self._highest_index if stand_in.current is None else 0

    @_index.setter
    def _index(self, index: int) -> None:
        if stand_in.current is None:
            self._highest_index = index

    def _read(self, linearizable: bool) -> job_pb2.ReadOptions:
        return job_pb2.ReadOptions(linearizable=linearizable, min_index=self._index)

    async def _call(self, method: Method[Request, Answer], request: Request, work_s: float = 0.0) -> Answer:
        answer = await self._pool.call(method, request, timeout_s=self._timeout_s + work_s, work_s=work_s)
        self._index = max(self._index, getattr(answer, "index", 0))
        return answer

    async def _mutate(self, method: Method[Change, Answer], request: Change, work_s: float = 0.0) -> Answer:
        try:
            with tracing.spans.call(request) if tracing.spans else nullcontext():
                return await self._call(method, request, work_s)
        except RaftschedError as error:
            self._refused(error, request.request_id)
            raise

    async def _create(self, request: job_pb2.CreateJobRequest) -> job_pb2.CreateJobResponse:
        if tracing.spans is not None:
            # A call carries one trace context, so traced creates are not gathered.
            return await self._mutate(lambda stubs: stubs.jobs.CreateJob, request)
        try:
            answer = await self._creates.call(lambda stubs: stubs.jobs.CreateJob, request)
        except RaftschedError as error:
            self._refused(error, request.request_id)
            raise
        self._index = max(self._index, answer.index)
        return answer

    def _refused(self, error: RaftschedError, request_id: str) -> None:
        """Reads that follow see the cause of the refusal, such as the job that has the name."""
        error.request_id = request_id
        self._index = max(self._index, int(error.metadata.get("index", 0)))

    async def _pages(self, method: Method[Listing, Page], request: Listing, linearizable: bool) -> AsyncIterator[Page]:
        """Fetches each page of a listing when it is asked for."""
        while True:
            request.read.CopyFrom(self._read(linearizable))
            page = await self._call(method, request)
            yield page
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    async def _items(self, pages: AsyncIterator[Page], values: Callable[[Page], Iterable[T]]) -> AsyncIterator[T]:
        """The values of the pages, one by one."""
        async for page in pages:
            for value in values(page):
                yield value
