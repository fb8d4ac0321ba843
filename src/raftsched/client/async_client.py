"""The asyncio `Client`: its settings and lifecycle. Its API methods are inherited from the mixins in `calls/`."""

import functools
from collections.abc import Callable, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Self

from raftsched.client.calls.access_calls import AccessCalls
from raftsched.client.calls.alert_calls import AlertCalls
from raftsched.client.calls.audit_calls import AuditCalls
from raftsched.client.calls.backfill_calls import BackfillCalls
from raftsched.client.calls.broadcast_calls import BroadcastCalls
from raftsched.client.calls.bulk_calls import BulkCalls
from raftsched.client.calls.calendar_calls import CalendarCalls
from raftsched.client.calls.child_calls import ChildCalls
from raftsched.client.calls.cluster_calls import ClusterCalls
from raftsched.client.calls.create_calls import CreateCalls
from raftsched.client.calls.ensure_calls import EnsureCalls
from raftsched.client.calls.event_calls import EventCalls
from raftsched.client.calls.execution_calls import ExecutionCalls
from raftsched.client.calls.explain_calls import ExplainCalls
from raftsched.client.calls.forecast_calls import ForecastCalls
from raftsched.client.calls.job_calls import JobCalls
from raftsched.client.calls.key_calls import KeyCalls
from raftsched.client.calls.key_value_calls import KeyValueCalls
from raftsched.client.calls.limit_calls import LimitCalls
from raftsched.client.calls.output_calls import OutputCalls
from raftsched.client.calls.queue_calls import QueueCalls
from raftsched.client.calls.search_calls import SearchCalls
from raftsched.client.calls.waiting import WaitCalls
from raftsched.client.calls.workflow_calls import WorkflowCalls
from raftsched.client.transport.addresses import chosen_addresses
from raftsched.client.transport.failover import NodePool, checked_timeout
from raftsched.client.transport.host import check_not_exiting
from raftsched.client.transport.target import Target

if TYPE_CHECKING:
    import grpc


@functools.cache
def _channel_pool_class() -> Callable[[Target], NodePool]:
    """Imports gRPC, which a process that only sends tasks does not need.

    The result is cached because a finalizer may create a client, and nothing can be imported while Python exits.
    """
    check_not_exiting()
    from raftsched.client.transport.channels import ChannelPool

    return ChannelPool


class Client(
    EventCalls,
    AccessCalls,
    AlertCalls,
    JobCalls,
    SearchCalls,
    EnsureCalls,
    ExecutionCalls,
    ClusterCalls,
    AuditCalls,
    BackfillCalls,
    BroadcastCalls,
    BulkCalls,
    CreateCalls,
    CalendarCalls,
    ChildCalls,
    ExplainCalls,
    ForecastCalls,
    QueueCalls,
    KeyCalls,
    KeyValueCalls,
    LimitCalls,
    OutputCalls,
    WaitCalls,
    WorkflowCalls,
):
    """The asyncio client of a cluster. Use it as an async context manager, or call `close`.

    Many methods share these arguments:

    * `job_id`, `job`, `workflow`: an integer is an id, and a string is a name in the client's namespace.
    * `request_id`: an idempotency key, which makes a change happen once however often it is sent. The client generates
      one for its own retries. Pass your own to repeat a call safely after an error or a restart.
    * `linearizable`: makes a read see the changes of all clients. Otherwise a read sees at least this client's changes,
      whichever node serves it.
    * `page_size`: the number of items that a listing fetches per request, up to 1,000.

    Every method may raise a RaftschedError. All coroutines of one event loop may share a client. Using it from two
    event loops that run at the same time raises OtherEventLoop; threads should share a SyncClient instead.

    Args:
        addresses: The nodes, as "host:port". Any node can serve any call. The default is RAFTSCHED_NODES (separated by
            spaces or commas), or else the nodes of `raftsched dev`.
        namespace: The default namespace of calls.
        timeout_s: A call is retried on other nodes until one responds or this time has passed.
        credentials: TLS credentials, such as TlsFiles. The default is the files in RAFTSCHED_TLS_AUTHORITY,
            RAFTSCHED_TLS_CERTIFICATE and RAFTSCHED_TLS_KEY. Without these, or with NO_TLS, nothing is encrypted.
        caller: The name that the audit trail shows for this client's changes, labelled as unverified. The default is
            RAFTSCHED_CALLER, or else user@host. An empty string sends no name.
        token: The access token that gives this client its role. The default is RAFTSCHED_TOKEN, or else the content of
            the file RAFTSCHED_TOKEN_FILE. An empty string sends no token.
    """

    def __init__(
        self,
        addresses: Sequence[str] | None = None,
        namespace: str = "default",
        *,
        timeout_s: float = 30.0,
        credentials: "grpc.ChannelCredentials | None" = None,
        caller: str | None = None,
        token: str | None = None,
    ) -> None:
        pool = _channel_pool_class()(Target(chosen_addresses(addresses), credentials, caller, token))
        super().__init__(pool, namespace, checked_timeout(timeout_s))

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses of the nodes that this client uses."""
        return self._pool.addresses

    async def close(self) -> None:
        """Closes the connections. Calls in flight fail with ClientClosed."""
        self._creates.close()
        self._keys.close()
        await self._pool.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()
