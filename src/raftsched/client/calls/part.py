"""The base class of Client's mixins, which sends their requests.

It also provides read-your-writes consistency: it tracks the highest Raft index that the client has seen, and each read
asks the node to wait for that index. Code outside the client reaches these methods through `client/internal/`.
"""

from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import nullcontext
from typing import Protocol, TypeVar

from raftsched.client import tracing
from raftsched.client.calls.coalescing import CreateCoalescer, KeyCoalescer
from raftsched.client.errors import RaftschedError
from raftsched.client.messages.fields import checked_request_id
from raftsched.client.transport import request_ids, stand_in
from raftsched.client.transport.failover import NodePool, current_timeout_s
from raftsched.client.transport.stubs import Method, Request, Response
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
    """The state and helpers that Client's mixins share."""

    def __init__(self, pool: NodePool, namespace: str, timeout_s: float) -> None:
        self.namespace = namespace
        self._pool = pool
        self._default_timeout_s = timeout_s
        self._creates = CreateCoalescer(pool, timeout_s)
        self._keys = KeyCoalescer(pool, timeout_s)

    @property
    def _timeout_s(self) -> float:
        return current_timeout_s(self._default_timeout_s)

    @property
    def _index(self) -> int:
        """The highest Raft index in any response so far, which reads send as their `min_index`.

        It is neither used nor updated while an in-process test cluster is active, because that cluster has a different
        log.
        """
        return self._pool.target.highest_index if stand_in.current is None else 0

    @_index.setter
    def _index(self, index: int) -> None:
        if stand_in.current is None:
            self._pool.target.highest_index = index

    def _request_id(self, given: str | None) -> str:
        """Returns the caller's checked id, or a new one. `_mutate` releases that, unless a suffix has been added."""
        if given is not None:
            return checked_request_id(given)
        return request_ids.of_cluster(self._pool.addresses).new()

    def _read(self, linearizable: bool) -> job_pb2.ReadOptions:
        return job_pb2.ReadOptions(linearizable=linearizable, min_index=self._index)

    async def _call(self, method: Method[Request, Response], request: Request, work_s: float = 0.0) -> Response:
        response = await self._pool.call(method, request, timeout_s=self._timeout_s + work_s, work_s=work_s)
        self._index = max(self._index, getattr(response, "index", 0))
        return response

    async def _mutate(self, method: Method[Change, Response], request: Change, work_s: float = 0.0) -> Response:
        try:
            with tracing.spans.call(request) if tracing.spans else nullcontext():
                response = await self._call(method, request, work_s)
        except RaftschedError as error:
            self._refused(error, request.request_id)
            raise
        request_ids.succeeded(request.request_id)
        return response

    async def _create(self, request: job_pb2.CreateJobRequest, *, id_only: bool = False) -> job_pb2.CreateJobResponse:
        """With `id_only`, the job in the response may have nothing but its id."""
        try:
            with tracing.spans.call(request) if tracing.spans else nullcontext():
                response = await self._creates.create(request, id_only=id_only)
        except RaftschedError as error:
            self._refused(error, request.request_id)
            raise
        self._index = max(self._index, response.index)
        return response

    async def _change_schedule(self, request: job_pb2.ChangeSchedulesRequest) -> job_pb2.ChangeSchedulesResponse:
        """Sends a request with one change, together with concurrent ones and with creates."""
        try:
            with tracing.spans.call(request) if tracing.spans else nullcontext():
                response = await self._creates.change_schedule(request)
        except RaftschedError as error:
            self._refused(error, request.request_id)
            raise
        self._index = max(self._index, response.index)
        return response

    def _refused(self, error: RaftschedError, request_id: str) -> None:
        """Adds the request id to an error, and raises `_index` to the Raft index at which the request was rejected.

        Later reads then see the cause of the rejection, such as a conflicting job.
        """
        error.request_id = request_id
        request_ids.keep(request_id)
        self._index = max(self._index, int(error.metadata.get("index", 0)))

    async def _pages(self, method: Method[Listing, Page], request: Listing, linearizable: bool) -> AsyncIterator[Page]:
        """Yields the pages of a listing, fetching each on demand."""
        while True:
            request.read.CopyFrom(self._read(linearizable))
            page = await self._call(method, request)
            yield page
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    async def _items(self, pages: AsyncIterator[Page], values: Callable[[Page], Iterable[T]]) -> AsyncIterator[T]:
        """Yields the values of all pages, one by one."""
        async for page in pages:
            for value in values(page):
                yield value
