"""The gRPC stubs of one node, and the generic types that tie a method to its request and response."""

from collections.abc import Awaitable, Callable
from typing import Protocol, TypeAlias, TypeVar

import grpc.aio

from raftsched.v1.access_pb2_grpc import AccessServiceStub
from raftsched.v1.alert_pb2_grpc import AlertServiceStub
from raftsched.v1.apply_pb2_grpc import ApplyServiceStub
from raftsched.v1.audit_pb2_grpc import AuditServiceStub
from raftsched.v1.backfill_pb2_grpc import BackfillServiceStub
from raftsched.v1.bulk_pb2_grpc import BulkServiceStub
from raftsched.v1.calendar_pb2_grpc import CalendarServiceStub
from raftsched.v1.cluster_pb2_grpc import ClusterServiceStub
from raftsched.v1.dedup_pb2_grpc import DedupServiceStub
from raftsched.v1.event_pb2_grpc import EventServiceStub
from raftsched.v1.execution_pb2_grpc import ExecutionServiceStub
from raftsched.v1.explain_pb2_grpc import ExplainServiceStub
from raftsched.v1.forecast_pb2_grpc import ForecastServiceStub
from raftsched.v1.job_pb2_grpc import JobServiceStub
from raftsched.v1.limit_pb2_grpc import LimitServiceStub
from raftsched.v1.queue_pb2_grpc import QueueServiceStub
from raftsched.v1.workflow_pb2_grpc import WorkflowServiceStub

Request = TypeVar("Request")
Response = TypeVar("Response")
Request_contra = TypeVar("Request_contra", contravariant=True)
Response_co = TypeVar("Response_co", covariant=True)
Metadata = tuple[tuple[str, str], ...]


class Stubs:
    """The stubs of all client-facing services, on one channel."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self.jobs = JobServiceStub(channel)
        self.executions = ExecutionServiceStub(channel)
        self.cluster = ClusterServiceStub(channel)
        self.calendars = CalendarServiceStub(channel)
        self.apply = ApplyServiceStub(channel)
        self.workflows = WorkflowServiceStub(channel)
        self.access = AccessServiceStub(channel)
        self.audit = AuditServiceStub(channel)
        self.bulk = BulkServiceStub(channel)
        self.events = EventServiceStub(channel)
        self.alerts = AlertServiceStub(channel)
        self.queues = QueueServiceStub(channel)
        self.explain = ExplainServiceStub(channel)
        self.forecast = ForecastServiceStub(channel)
        self.dedup = DedupServiceStub(channel)
        self.limits = LimitServiceStub(channel)
        self.backfills = BackfillServiceStub(channel)


class Rpc(Protocol[Request_contra, Response_co]):
    """A unary method of a stub, or a function that is called like one."""

    def __call__(self, request: Request_contra, /, *, timeout: float, metadata: Metadata) -> Awaitable[Response_co]: ...


# Selects a method from the stubs of whichever node an attempt uses: `lambda stubs: stubs.jobs.GetJob`.
Method: TypeAlias = Callable[[Stubs], Rpc[Request, Response]]
