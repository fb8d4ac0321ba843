"""The stubs of one node, and the generic types that tie a method to its request and response.

The stubs are built from the services' descriptors, because the generated ones import the gRPC library. This module
imports no descriptor: a caller has loaded the one that it needs, in order to build its request.
"""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias, TypeVar

from google.protobuf import descriptor_pool
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

if TYPE_CHECKING:
    from raftsched.v1.access_pb2_grpc import AccessServiceAsyncStub
    from raftsched.v1.alert_pb2_grpc import AlertServiceAsyncStub
    from raftsched.v1.apply_pb2_grpc import ApplyServiceAsyncStub
    from raftsched.v1.audit_pb2_grpc import AuditServiceAsyncStub
    from raftsched.v1.backfill_pb2_grpc import BackfillServiceAsyncStub
    from raftsched.v1.broadcast_pb2_grpc import BroadcastServiceAsyncStub
    from raftsched.v1.bulk_pb2_grpc import BulkServiceAsyncStub
    from raftsched.v1.calendar_pb2_grpc import CalendarServiceAsyncStub
    from raftsched.v1.child_pb2_grpc import ChildServiceAsyncStub
    from raftsched.v1.cluster_pb2_grpc import ClusterServiceAsyncStub
    from raftsched.v1.dedup_pb2_grpc import DedupServiceAsyncStub
    from raftsched.v1.event_pb2_grpc import EventServiceAsyncStub
    from raftsched.v1.execution_pb2_grpc import ExecutionServiceAsyncStub
    from raftsched.v1.explain_pb2_grpc import ExplainServiceAsyncStub
    from raftsched.v1.forecast_pb2_grpc import ForecastServiceAsyncStub
    from raftsched.v1.job_pb2_grpc import JobServiceAsyncStub
    from raftsched.v1.limit_pb2_grpc import LimitServiceAsyncStub
    from raftsched.v1.queue_pb2_grpc import QueueServiceAsyncStub
    from raftsched.v1.workflow_pb2_grpc import WorkflowServiceAsyncStub

Request = TypeVar("Request")
Response = TypeVar("Response")
Request_contra = TypeVar("Request_contra", contravariant=True)
Response_co = TypeVar("Response_co", covariant=True)
Parsed = TypeVar("Parsed", bound=Message)
Metadata = tuple[tuple[str, str], ...]


class Channel(Protocol):
    """Creates the callables for the methods of one node. Their calls raise RaftschedError."""

    address: str

    def unary(self, path: str, response_type: type[Message]) -> "Rpc[Any, Any]": ...

    def streaming(self, path: str, response_type: type[Message]) -> Callable[..., "Stream[Any]"]:
        """Returns a callable that takes a request and `metadata`."""

    async def exchange(
        self, path: str, request: Message, response_type: type[Parsed], timeout_s: float, metadata: Metadata, /
    ) -> Parsed | None:
        """Sends a message on a bidirectional stream, and returns its response.

        The stream stays open for the next exchange with the same path and metadata, so a new token gets a new stream.
        Returns None if no stream is free, or if the node ends the stream with OK instead of responding.
        """


class Stream(Protocol[Response_co]):
    """A call with a stream of responses."""

    async def read(self, timeout_s: float) -> Response_co | None:
        """Returns the next response, or None at the end. Raises DeadlineExceeded, or the call's error."""

    def cancel(self) -> None: ...


class _Service:
    """The methods of one service, each created on first use."""

    def __init__(self, channel: Channel, name: str) -> None:
        self._channel = channel
        self._name = f"raftsched.v1.{name}Service"

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        service = descriptor_pool.Default().FindServiceByName(self._name)
        if (method := service.methods_by_name.get(name)) is None:
            raise AttributeError(name)
        create = self._channel.streaming if method.server_streaming else self._channel.unary
        found = create(f"/{self._name}/{name}", GetMessageClass(method.output_type))
        setattr(self, name, found)
        return found


class Stubs:
    """The stubs of all client-facing services, on one channel."""

    def __init__(self, channel: Channel) -> None:
        def stub(name: str) -> Any:
            return _Service(channel, name)

        self.channel = channel
        self.jobs: JobServiceAsyncStub = stub("Job")
        self.executions: ExecutionServiceAsyncStub = stub("Execution")
        self.children: ChildServiceAsyncStub = stub("Child")
        self.cluster: ClusterServiceAsyncStub = stub("Cluster")
        self.calendars: CalendarServiceAsyncStub = stub("Calendar")
        self.apply: ApplyServiceAsyncStub = stub("Apply")
        self.workflows: WorkflowServiceAsyncStub = stub("Workflow")
        self.access: AccessServiceAsyncStub = stub("Access")
        self.audit: AuditServiceAsyncStub = stub("Audit")
        self.bulk: BulkServiceAsyncStub = stub("Bulk")
        self.events: EventServiceAsyncStub = stub("Event")
        self.alerts: AlertServiceAsyncStub = stub("Alert")
        self.queues: QueueServiceAsyncStub = stub("Queue")
        self.explain: ExplainServiceAsyncStub = stub("Explain")
        self.forecast: ForecastServiceAsyncStub = stub("Forecast")
        self.dedup: DedupServiceAsyncStub = stub("Dedup")
        self.limits: LimitServiceAsyncStub = stub("Limit")
        self.backfills: BackfillServiceAsyncStub = stub("Backfill")
        self.broadcasts: BroadcastServiceAsyncStub = stub("Broadcast")


class Rpc(Protocol[Request_contra, Response_co]):
    """A unary method of a stub, or a function that is called like one."""

    def __call__(self, request: Request_contra, /, *, timeout: float, metadata: Metadata) -> Awaitable[Response_co]: ...


# Selects a method from the stubs of whichever node an attempt uses: `lambda stubs: stubs.jobs.GetJob`.
Method: TypeAlias = Callable[[Stubs], Rpc[Request, Response]]
