"""The asyncio client: its settings and connections. Its methods come from the parts in `calls/`."""

from collections.abc import Sequence
from types import TracebackType
from typing import Self

import grpc

from raftsched.client.calls.access_calls import AccessCalls
from raftsched.client.calls.alert_calls import AlertCalls
from raftsched.client.calls.audit_calls import AuditCalls
from raftsched.client.calls.backfill_calls import BackfillCalls
from raftsched.client.calls.bulk_calls import BulkCalls
from raftsched.client.calls.calendar_calls import CalendarCalls
from raftsched.client.calls.cluster_calls import ClusterCalls
from raftsched.client.calls.create_calls import CreateCalls
from raftsched.client.calls.ensure_calls import EnsureCalls
from raftsched.client.calls.event_calls import EventCalls
from raftsched.client.calls.execution_calls import ExecutionCalls
from raftsched.client.calls.explain_calls import ExplainCalls
from raftsched.client.calls.forecast_calls import ForecastCalls
from raftsched.client.calls.gathered import GatheredCreates, GatheredKeys
from raftsched.client.calls.job_calls import JobCalls
from raftsched.client.calls.key_calls import KeyCalls
from raftsched.client.calls.limit_calls import LimitCalls
from raftsched.client.calls.queue_calls import QueueCalls
from raftsched.client.calls.search_calls import SearchCalls
from raftsched.client.calls.waiting import WaitCalls
from raftsched.client.calls.workflow_calls import WorkflowCalls
from raftsched.client.transport.addresses import chosen_addresses
from raftsched.client.transport.channels import ChannelPool, checked_timeout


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
    BulkCalls,
    CreateCalls,
    CalendarCalls,
    ExplainCalls,
    ForecastCalls,
    QueueCalls,
    KeyCalls,
    LimitCalls,
    WaitCalls,
    WorkflowCalls,
):
    """The asyncio client of a cluster. Use it as an async context manager, or close it.

    Args:
        addresses: The nodes, as "host:port"; any of them will do. The default is RAFTSCHED_NODES (separated by blanks
            or commas), or else the nodes of `raftsched dev`.
        namespace: The namespace of calls that name none.
        timeout_s: A call is retried on other nodes until one answers or this time has passed.
        credentials: TLS credentials, such as TlsFiles. The default is the files in RAFTSCHED_TLS_AUTHORITY,
            RAFTSCHED_TLS_CERTIFICATE and RAFTSCHED_TLS_KEY. Without these, or with NO_TLS, nothing is encrypted.
        caller: The name that the audit trail shows for this client's changes, marked as its own statement. The default
            is RAFTSCHED_CALLER, or else user@host. An empty name states nothing.
        token: The token that gives this client its role. The default is RAFTSCHED_TOKEN, or else the content of the
            file RAFTSCHED_TOKEN_FILE. An empty token sends none.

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
        token: str | None = None,
    ) -> None:
        self._pool = ChannelPool(chosen_addresses(addresses), credentials, caller, token)
        self.namespace = namespace
        self._timeout_s = checked_timeout(timeout_s)
        self._creates = GatheredCreates(self._pool, timeout_s)
        self._keys = GatheredKeys(self._pool, timeout_s)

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
