"""The gRPC server of one node, which serves the public services, health checks and reflection on one port.

`Api` builds the services and their interceptor without a port, for in-process calls. `ApiServer` adds the port, and
`run.py` starts and drains it.
"""

import logging
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TypeVar, cast

import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection

from raftsched.api.accepting import new_server
from raftsched.api.access.guard import Guard
from raftsched.api.access.identities import NODE_ADMIN, node_tokens
from raftsched.api.access.service import AccessService, sign_in_of
from raftsched.api.alerts.service import AlertService
from raftsched.api.apply.service import ApplyService
from raftsched.api.audit.service import AuditService
from raftsched.api.broadcasts.service import BroadcastService
from raftsched.api.bulk.service import BulkService
from raftsched.api.calls.arrivals import WINDOW_BYTES, ArrivalInterceptor
from raftsched.api.calls.interceptor import CallInterceptor
from raftsched.api.children.service import ChildService
from raftsched.api.cluster.service import ClusterService
from raftsched.api.core_gate import CoreGate
from raftsched.api.executions.dedup_service import DedupService
from raftsched.api.executions.event_service import EventService
from raftsched.api.executions.service import ExecutionService
from raftsched.api.explain.service import ExplainService
from raftsched.api.forecast.service import ForecastService
from raftsched.api.jobs.service import JobService
from raftsched.api.ports import Core
from raftsched.api.queues.limit_service import LimitService
from raftsched.api.queues.service import QueueService
from raftsched.api.schedules.backfill_service import BackfillService
from raftsched.api.schedules.calendar_service import CalendarService
from raftsched.api.workflows.service import WorkflowService
from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.internal.v1.grants_pb2 import SignIn
from raftsched.node.alerts.settings import AlertSettings
from raftsched.node.auth_settings import AuthSettings
from raftsched.v1 import (
    access_pb2_grpc,
    alert_pb2_grpc,
    apply_pb2_grpc,
    audit_pb2_grpc,
    backfill_pb2_grpc,
    broadcast_pb2_grpc,
    bulk_pb2_grpc,
    calendar_pb2_grpc,
    child_pb2_grpc,
    cluster_pb2_grpc,
    dedup_pb2_grpc,
    event_pb2_grpc,
    execution_pb2_grpc,
    explain_pb2_grpc,
    forecast_pb2_grpc,
    job_pb2_grpc,
    limit_pb2_grpc,
    queue_pb2_grpc,
    workflow_pb2_grpc,
)

log = logging.getLogger(__name__)
S = TypeVar("S")

# The transport's limit for any gRPC message. The interceptor sets lower limits for most requests.
MAX_MESSAGE_BYTES = 64 * 1024 * 1024
# The limit on concurrent RPCs, including open streams. Unary calls have a lower limit (interceptor.py), so that a flood
# of them cannot prevent workers from opening their streams.
MAX_RPCS = 30_000
KEEPALIVE_INTERVAL_MS = 10_000
KEEPALIVE_TIMEOUT_MS = 5_000
# gRPC closes a connection with `too_many_pings` if the client pings more often than this. Half our own keepalive
# interval leaves a wide margin for a client that uses the same interval with jitter.
MIN_PING_INTERVAL_MS = KEEPALIVE_INTERVAL_MS // 2
# Mind the spelling: the C constant in gRPC's headers contains RECV, but its string value does not. gRPC silently
# ignores unknown options.
MIN_PING_INTERVAL_OPTION = "grpc.http2.min_ping_interval_without_data_ms"

SERVER_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    # A second process on the same port must fail to start. With SO_REUSEPORT, the kernel would split the connections
    # between both processes.
    ("grpc.so_reuseport", 0),
    # Beyond 1,000 calls that the event loop has yet to accept, gRPC would end calls with CANCELLED instead.
    ("grpc.server.max_pending_requests", MAX_RPCS),
    ("grpc.server.max_pending_requests_hard_limit", MAX_RPCS),
    ("grpc.keepalive_time_ms", KEEPALIVE_INTERVAL_MS),
    ("grpc.keepalive_timeout_ms", KEEPALIVE_TIMEOUT_MS),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    (MIN_PING_INTERVAL_OPTION, MIN_PING_INTERVAL_MS),
    # The flow-control window is fixed. To adapt it, gRPC would ping a quiet connection after nearly every message.
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.lookahead_bytes", WINDOW_BYTES),
    # A connection that has carried a large message would otherwise keep a read buffer of about a megabyte.
    ("grpc.experimental.tcp_max_read_buffer_size", WINDOW_BYTES),
)


@dataclass(frozen=True, slots=True)
class Service:
    """A gRPC service: its full name, as used by health checks and reflection, and the function that adds
    its handlers.
    """

    full_name: str
    add_to: Callable[[grpc.aio.Server], None]


class _GenericHandlersOnly:
    """A proxy for the gRPC server that accepts only generic handlers, which gRPC looks up by method name.

    Generated code also adds each method as a "registered method". The server would then keep an asyncio task for every
    method, and iterate over all of those tasks on each call. That takes as much time as our own code needs to create a
    job.
    """

    def __init__(self, server: grpc.aio.Server) -> None:
        self.add_generic_rpc_handlers = server.add_generic_rpc_handlers

    def add_registered_method_handlers(self, _service: str, _handlers: object) -> None:
        """Does nothing: the generic handler has the same methods."""


def system_wall_ms() -> int:
    """Returns this machine's wall-clock time in milliseconds since the epoch."""
    return time.time_ns() // 1_000_000


class Api:
    """A node's services and their interceptor, without a port. Use it only on the event loop that created it."""

    def __init__(
        self,
        core: Core,
        services: Sequence[Service],
        wall_ms: Callable[[], int],
        alerts: AlertSettings,
        auth: AuthSettings,
        sign_in: SignIn | None = None,
        hub: WorkerHub | None = None,
    ) -> None:
        self.gate = CoreGate(core)
        self.guard = Guard(
            self.gate,
            wall_ms,
            node_tokens({NODE_ADMIN: auth.admin_token}),
            enforces=auth.enforce,
            initial_grants=auth.initial_grants,
        )
        self.interceptor = CallInterceptor(self.gate, self.guard)
        servicer = AccessService(self.gate, self.guard, sign_in or sign_in_of(auth))
        access = _service(access_pb2_grpc.add_AccessServiceServicer_to_server, servicer)
        self.broadcasts = BroadcastService(self.gate)
        broadcasts = _service(broadcast_pb2_grpc.add_BroadcastServiceServicer_to_server, self.broadcasts)
        self.services = (access, broadcasts, *_public_services(self.gate, wall_ms, alerts, hub), *services)


class ApiServer(Api):
    """An `Api` that listens on a gRPC port. Health checks report NOT_SERVING until `set_serving(True)` is called."""

    def __init__(
        self,
        core: Core,
        *,
        listen: str,
        services: Sequence[Service] = (),
        credentials: grpc.ServerCredentials | None = None,
        wall_ms: Callable[[], int] = system_wall_ms,
        alerts: AlertSettings | None = None,
        auth: AuthSettings | None = None,
        sign_in: SignIn | None = None,
        hub: WorkerHub | None = None,
    ) -> None:
        """Builds the server without opening its port.

        `listen` is "host:port", where port 0 picks a free port. `services` are served in addition to the public
        services of this package. Without `credentials`, connections are not encrypted. `wall_ms` is the clock that
        defines "now" in requests. `sign_in` says which admins can sign in at this node; by default `auth` decides.
        `hub` has the streams of this node's workers.
        """
        super().__init__(core, services, wall_ms, alerts or AlertSettings(), auth or AuthSettings(), sign_in, hub)
        self._listen = listen
        self._credentials = credentials
        self._serving: bool | None = None
        self._health = health.aio.HealthServicer()  # type: ignore[attr-defined]
        interceptor = ArrivalInterceptor(self.interceptor, self.interceptor.arrivals)
        self._server = new_server(interceptors=[interceptor], options=SERVER_OPTIONS, maximum_concurrent_rpcs=MAX_RPCS)
        by_name = cast("grpc.aio.Server", _GenericHandlersOnly(self._server))
        for service in self.services:
            service.add_to(by_name)
        self._health_names = ("", *(service.full_name for service in self.services))
        health_pb2_grpc.add_HealthServicer_to_server(self._health, by_name)
        reflection.enable_server_reflection(
            [*(service.full_name for service in self.services), health.SERVICE_NAME, reflection.SERVICE_NAME],
            # Reflection needs the real server, not the proxy: it chooses its sync or async servicer by the server's
            # class.
            self._server,
        )

    async def start(self) -> int:
        """Starts to serve, and returns the port. Raises OSError if the address cannot be bound."""
        await self.set_serving(False)
        try:
            if self._credentials is None:
                port = self._server.add_insecure_port(self._listen)
            else:
                port = self._server.add_secure_port(self._listen, self._credentials)
        except RuntimeError as error:
            raise OSError(f"cannot listen on {self._listen}: {error}") from error
        if port == 0:
            raise OSError(f"cannot listen on {self._listen}")
        self.guard.start()
        self.interceptor.arrivals.start()
        self.broadcasts.start()
        await self._server.start()
        log.info("listening on %s, port %d", self._listen, port, extra={"listen": self._listen, "port": port})
        return port

    async def set_serving(self, serving: bool) -> None:
        """Sets the health status of every service. Has no effect once the server is draining."""
        if serving == self._serving:
            return
        self._serving = serving
        statuses = health_pb2.HealthCheckResponse
        for name in self._health_names:
            await self._health.set(name, statuses.SERVING if serving else statuses.NOT_SERVING)

    @property
    def calls_in_flight(self) -> int:
        """The number of unary calls to the public services that are in flight."""
        return self.interceptor.calls

    async def drain(self, grace_s: float) -> None:
        """Reports NOT_SERVING, refuses new calls, waits up to `grace_s` for calls in flight, and cancels the rest.

        Streams never finish by themselves, so the services that own them should ask their clients to disconnect first.
        """
        await self._health.enter_graceful_shutdown()
        self.interceptor.send_streams.drain()
        self.broadcasts.stop()
        await self._server.stop(grace_s)
        self.interceptor.arrivals.stop()
        self.guard.stop()


def _public_services(
    gate: CoreGate, wall_ms: Callable[[], int], alerts: AlertSettings, hub: WorkerHub | None
) -> tuple[Service, ...]:
    return (
        _service(job_pb2_grpc.add_JobServiceServicer_to_server, JobService(gate, wall_ms)),
        _service(execution_pb2_grpc.add_ExecutionServiceServicer_to_server, ExecutionService(gate, hub)),
        _service(apply_pb2_grpc.add_ApplyServiceServicer_to_server, ApplyService(gate, wall_ms)),
        _service(workflow_pb2_grpc.add_WorkflowServiceServicer_to_server, WorkflowService(gate, wall_ms)),
        _service(calendar_pb2_grpc.add_CalendarServiceServicer_to_server, CalendarService(gate)),
        _service(cluster_pb2_grpc.add_ClusterServiceServicer_to_server, ClusterService(gate, wall_ms)),
        _service(audit_pb2_grpc.add_AuditServiceServicer_to_server, AuditService(gate)),
        _service(explain_pb2_grpc.add_ExplainServiceServicer_to_server, ExplainService(gate, wall_ms)),
        _service(forecast_pb2_grpc.add_ForecastServiceServicer_to_server, ForecastService(gate, wall_ms)),
        _service(queue_pb2_grpc.add_QueueServiceServicer_to_server, QueueService(gate, wall_ms)),
        _service(bulk_pb2_grpc.add_BulkServiceServicer_to_server, BulkService(gate, wall_ms)),
        _service(alert_pb2_grpc.add_AlertServiceServicer_to_server, AlertService(gate, alerts)),
        _service(event_pb2_grpc.add_EventServiceServicer_to_server, EventService(gate)),
        _service(dedup_pb2_grpc.add_DedupServiceServicer_to_server, DedupService(gate, wall_ms)),
        _service(child_pb2_grpc.add_ChildServiceServicer_to_server, ChildService(gate, wall_ms)),
        _service(backfill_pb2_grpc.add_BackfillServiceServicer_to_server, BackfillService(gate, wall_ms)),
        _service(limit_pb2_grpc.add_LimitServiceServicer_to_server, LimitService(gate)),
    )


def _service(register: Callable[[S, grpc.aio.Server], None], servicer: S) -> Service:
    """Wraps a servicer as a Service. The servicer's class name must equal the service's name in the proto file."""
    return Service(f"raftsched.v1.{type(servicer).__name__}", partial(register, servicer))
