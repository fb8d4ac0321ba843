"""`ClientRpc`, through which code outside Client sends protobuf requests. It must stay cheap to import."""

from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Generic, TypeVar

from raftsched.client.calls.coalescing import Sent
from raftsched.client.calls.part import Change, ClientPart, Listing, Page
from raftsched.client.errors import SignalConflict
from raftsched.client.messages.trailers import without_trailer
from raftsched.client.transport.failover import NodePool
from raftsched.client.transport.stubs import Method, Request, Response
from raftsched.v1 import job_pb2

if TYPE_CHECKING:
    from raftsched.client.calls.key_calls import KeyCalls
    from raftsched.client.types.values import KeyClaim
    from raftsched.v1 import child_pb2, dedup_pb2

Part_co = TypeVar("Part_co", bound=ClientPart, covariant=True)


class ClientRpc(Generic[Part_co]):
    """A client's calls at the level of messages.

    Like the public methods, each call fails over between nodes, raises RaftschedError, and is seen by the client's
    later reads. A `method` picks the call from a node's stubs, as in `lambda stubs: stubs.jobs.GetJob`.
    """

    __slots__ = ("_client",)

    def __init__(self, client: Part_co) -> None:
        self._client = client

    @property
    def pool(self) -> NodePool:
        """The client's connections."""
        return self._client._pool

    @property
    def timeout_s(self) -> float:
        """How long a call that begins now may take."""
        return self._client._timeout_s

    def request_id(self, given: str | None) -> str:
        """Returns the caller's checked id, or else a new one for `mutate`."""
        return self._client._request_id(given)

    def read_options(self, linearizable: bool) -> job_pb2.ReadOptions:
        """Returns the `read` field with which a request sees this client's changes, or those of all clients."""
        return self._client._read(linearizable)

    async def call(self, method: Method[Request, Response], request: Request, work_s: float = 0.0) -> Response:
        """Sends a request as it is. `work_s` extends the timeout, for a call that keeps a node busy."""
        return await self._client._call(method, request, work_s)

    async def mutate(self, method: Method[Change, Response], request: Change) -> Response:
        """Sends a change that has a request id. It is traced, and an error carries the id."""
        return await self._client._mutate(method, request)

    def pages(self, method: Method[Listing, Page], request: Listing, linearizable: bool) -> AsyncIterator[Page]:
        """Yields the pages of a listing, fetching each on demand."""
        return self._client._pages(method, request, linearizable)

    async def create(self, request: job_pb2.CreateJobRequest) -> job_pb2.CreateJobResponse:
        """Creates a job, together with concurrent ones. The job in the response may have nothing but its id."""
        return await self._client._create(request, id_only=True)

    async def signal(self, request: "child_pb2.SignalJobRequest", request_id: str | None = None) -> bool:
        """Sends a signal, and returns False if the receiver had it already."""
        request.request_id = self.request_id(request_id)
        try:
            response = await self.mutate(lambda stubs: stubs.children.SignalJob, request)
        except SignalConflict:
            if (bare := without_trailer(request.value)) == request.value:
                raise
            # The same value may have been stored without a trailer.
            request.value = bare
            return await self.signal(request, request_id and f"{request_id}/bare")
        return not response.existed

    async def change_key(self, method: Method[Sent, Response], request: Sent) -> Response:
        """Claims or completes a dedup key, together with concurrent ones."""
        response = await self._client._keys.call(method, request)
        self._has_seen(getattr(response, "index", 0))
        return response

    async def claim(self: "ClientRpc[KeyCalls]", request: "dedup_pb2.ClaimRequest") -> "KeyClaim":
        """Works like `Client.claim_key`, for a request with fields that only a worker sets."""
        return await self._client._claim(request)

    def _has_seen(self, index: int) -> None:
        self._client._index = max(self._client._index, index)
