"""Makes an application's calls to its cluster: sends, broadcasts, revokes and purges.

The calls use the SDK's threadless client, so they work before and after a fork, and under gevent. A process's first
send has to import this module, so it imports only the parts of the SDK that a send needs; see test_first_send.py.
"""

import logging
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import cache
from typing import TYPE_CHECKING, Any, TypeVar, cast

from celery import Celery, current_task
from celery.utils.time import rate

from raftsched.celery import jobs, sender_internals
from raftsched.celery.messages import Message
from raftsched.celery.options import Options
from raftsched.client.calls.broadcast_calls import BroadcastCalls
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import (
    DisksNearlyFull,
    IdempotencyConflict,
    JobNotFound,
    PermissionDenied,
    QueueNotFound,
    Unauthenticated,
    Unavailable,
    UnknownName,
)
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.internal.blocking_rpc import Calls
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.tasks.connection import Connected, Part
from raftsched.client.transport.failover import Limit, limited
from raftsched.client.transport.pem_files import PemFiles
from raftsched.client.transport.request_ids import RequestIds
from raftsched.client.types.broadcasts import Broadcast, ReceivedBroadcasts
from raftsched.model import limits
from raftsched.v1.access_pb2 import WhoAmIRequest, WhoAmIResponse
from raftsched.v1.job_pb2 import (
    JOB_STATE_CANCELLED,
    JOB_STATE_COMPLETED,
    CreateJobRequest,
    JobFilter,
    ListJobsRequest,
    ReadOptions,
)

if TYPE_CHECKING:
    import grpc

    from raftsched.celery.helper import Helper
    from raftsched.client import Client, Job, Occurrence
    from raftsched.client.types.key_values import KeyValue, KeyWrite, SetStatus

logger = logging.getLogger(__name__)

T = TypeVar("T")
# Takes a key as it was read, and returns its put and any writes that go with it, or nothing to leave the key alone.
Decide = Callable[["KeyValue"], "Sequence[KeyWrite]"]

# How long a running task waits for the cluster. Celery would give up within seconds, and lose the rest of its chain.
TASK_PATIENCE_S = 600.0
_ENDED_STATES = (JOB_STATE_CANCELLED, JOB_STATE_COMPLETED)
_RETRY_PAUSE_S = 0.5
_READ_TIMEOUT_S = 10.0


class BrokerUnavailable(Exception):
    """The cluster cannot be reached. kombu retries, and then raises its OperationalError."""


class Broker:
    """One cluster and namespace. All of a process's connections to it share this object; see `broker_for`."""

    def __init__(self, url: str, options: Options) -> None:
        self.url = url
        self.options = options
        self.request_ids = RequestIds()
        credentials = None if options.tls_files is None else PemFiles(*options.tls_files)
        self._cluster = Connected(options.addresses, options.namespace, cast("grpc.ChannelCredentials", credentials))
        self._cluster.token = options.token
        self._cluster.send_timeout = options.send_timeout
        # The helper process, while a Celery worker runs in this process or in the one that has forked it.
        self.helper: Helper | None = None

    @property
    def apps(self) -> list[Celery]:
        """The applications that use this broker. kombu does not tell a transport for which of them it works."""
        return sender_internals.apps_with_broker(self.url)

    def check_connection(self) -> None:
        try:
            self._call(_who_am_i, ClientPart, is_patient=True)
        except Unauthenticated as error:
            error.add_note('Set RAFTSCHED_TOKEN, or "token" in broker_transport_options.')
            raise

    def check_access(self, queue: str) -> None:
        """Raises PermissionDenied for a queue that the token does not cover, which would cost a worker its session."""
        from raftsched.client.types.access import AccessMode

        identity, name = self._call(lambda client: client.who_am_i()), self.options.queue(queue)
        if identity.mode is AccessMode.ENFORCE and identity.grant and not {"*", name} & {*identity.grant.queues}:
            raise PermissionDenied(f"The grant {identity.grant.name} lacks the queue {name}: add that queue, or '*'.")

    def cluster_level(self) -> int:
        return self._call(lambda client: client.status()).level

    def request_for(self, message: Message, queue: str, request_id: str, reference: str = "") -> CreateJobRequest:
        """Returns the request that creates the message's job; see `jobs.create_request`."""
        task = message["headers"].get("task")
        rate_per_s = self._rate_limit(task) if task and self.options.shared_rate_limits else 0.0
        return jobs.create_request(message, self.options, queue, rate_per_s, request_id, reference)

    def create(self, request: CreateJobRequest) -> int | None:
        """Creates a job, and returns its id. Returns None if another message has used the request id."""
        try:
            return self._call(lambda client: ClientRpc(client).create(request), ClientPart, is_patient=True).job.id
        except IdempotencyConflict:
            return None

    def _rate_limit(self, task_name: str) -> float:
        """Returns a task's `rate_limit` in tasks per second, or 0."""
        limits_per_s = (rate(getattr(app.tasks.get(task_name), "rate_limit", None)) for app in self.apps)
        return float(next(filter(None, limits_per_s), 0))

    def put_keys(self, values: Mapping[str, bytes], keep_s: float = limits.DEDUP_KEEP_MAX_MS / 1000) -> None:
        """Stores dedup keys, by default for as long as the cluster allows."""
        self._call(lambda client: client.put_keys(values, keep=keep_s), is_patient=True)

    def get_key(self, key: str) -> bytes | None:
        return self._call(lambda client: client.get_key(key))

    def write_keys(self, writes: "Sequence[KeyWrite]", *, is_patient: bool = True) -> "list[SetStatus | None]":
        from raftsched.client.calls.key_value_calls import KeyValueCalls

        return self._call(lambda client: client.write_keys(writes), KeyValueCalls, is_patient=is_patient)

    def read_keys(self, keys: Sequence[str], *, is_patient: bool = True) -> "dict[str, KeyValue]":
        from raftsched.client.calls.key_value_calls import KeyValueCalls

        return self._call(lambda client: client.read_keys(keys), KeyValueCalls, is_patient=is_patient)

    def update_keys(self, decisions: Mapping[str, Decide], *, is_patient: bool = True) -> None:
        """Reads the keys, and writes what is decided. If a key changes meanwhile, that change counts as the later."""
        from raftsched.client.types.key_values import KeyValue

        found = dict.fromkeys(decisions, KeyValue(None, 0, False)) | self.read_keys([*decisions], is_patient=is_patient)
        writes = [write for key, decide in decisions.items() for write in decide(found[key])]
        conditional = [replace(one, if_version=found[one.key].version) if one.key in found else one for one in writes]
        if conditional:
            self.write_keys(conditional, is_patient=is_patient)

    def wait_for_keys(self, versions: Mapping[str, int], wait_s: float, timeout_s: float) -> "dict[str, KeyValue]":
        """Returns the keys that have changed, or raises BrokerUnavailable within `timeout_s` after the wait.

        It bypasses the circuit breaker of sends, where a long poll could become the probe for which the others wait.
        """
        from raftsched.client.calls.key_value_calls import KeyValueCalls

        async def read(client: "Client") -> "dict[str, KeyValue]":
            with limited(Limit(min(timeout_s, _READ_TIMEOUT_S))):
                return await client.read_keys(versions, wait=wait_s)

        try:
            return AppRpc(self._cluster).call(read, KeyValueCalls)
        except Unavailable as error:
            raise BrokerUnavailable(str(error)) from error

    def members(self, set_name: str, generation: int = 0) -> list[tuple[str, bytes]]:
        """Returns the names and values of a set's members, linearizably."""
        from raftsched.client.calls.key_value_calls import KeyValueCalls

        async def read(client: "Client") -> list[tuple[str, bytes]]:
            # The threadless client's listings yield whole pages, and those of a part single members.
            listing: Any = client.set_members(set_name, generation=generation, linearizable=True)
            return [one async for item in listing for one in ([item] if isinstance(item, tuple) else item)]

        return self._call(read, KeyValueCalls, is_patient=True)

    def publish(self, topic: str, data: bytes) -> None:
        """Sends a broadcast. A worker leaves that to its helper, so that an outage does not block its event loop."""
        if self.helper is not None and self.helper.is_usable:
            self.helper.call("publish", topic, data)
        else:
            self._call(lambda client: client.publish_broadcasts([Broadcast(topic, data)]), BroadcastCalls)

    def receive(self, topics: Sequence[str], cursor: str, wait_s: float = 0.0) -> ReceivedBroadcasts:
        return self._call(lambda client: client.receive_broadcasts(topics, cursor, wait=wait_s), BroadcastCalls)

    def schedule(self, name: str) -> "Job | None":
        """Returns the unfinished job with this name. A paused one counts."""
        from raftsched.client.calls.waiting import never_runs

        try:
            job = self._call(lambda client: client.get_by_name(name, linearizable=True))
        except JobNotFound:
            return None
        return None if never_runs(job) else job

    def schedule_names(self, queue: str) -> Iterator[str]:
        """Yields the names of the unfinished recurring jobs in one of the cluster's queues. Paused ones count."""
        wanted = JobFilter(namespace=self.options.namespace, queue=queue, recurring=True)
        request = ListJobsRequest(filter=wanted, read=ReadOptions(linearizable=True))
        while True:
            # A scan of many jobs outlasts the send timeout, so each page is a call of its own.
            try:
                page = self._call(lambda client: ClientRpc(client).call(lambda stubs: stubs.jobs.ListJobs, request))
            except UnknownName:
                # No job has used the queue or the namespace yet.
                return
            yield from (job.name for job in page.jobs if job.state not in _ENDED_STATES)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    def occurrences(self, job_id: int, start: datetime) -> "list[Occurrence]":
        """Returns what has become of a schedule's ticks from `start` on, newest first."""

        async def read(client: "Client") -> "list[Occurrence]":
            # The threadless client's listings yield whole pages.
            pages: Any = client.occurrences(job_id, start=start, linearizable=True)
            return [one async for page in pages for one in page]

        return self._call(read)

    def size(self, queue: str) -> int:
        """Returns the number of the queue's jobs that are due and wait for a worker."""
        try:
            return self._call(lambda client: client.get_queue(self.options.queue(queue), linearizable=True)).ready
        except QueueNotFound:
            return 0

    def purge(self, queue: str) -> int:
        """Cancels the queue's Celery jobs that no worker has leased, and returns their number."""
        from raftsched.client.types.bulk_actions import BulkKind

        where: dict[str, Any] = {"queue": self.options.queue(queue), "labels": jobs.LABELS}
        try:
            action = self._call(lambda client: client.create_bulk_action(BulkKind.CANCEL_JOBS, **where))
        except UnknownName:
            # No job has used the queue or the namespace yet.
            return 0
        return self._call(lambda client: client.wait_bulk_action(action.id)).changed

    def _call(self, calls: Calls[T], part: Part = None, *, is_patient: bool = False) -> T:
        """Calls within the send timeout. With `is_patient`, a running task tries for longer.

        Without a `part`, the first call imports the whole Client.
        """
        deadline_s, has_warned = time.monotonic() + TASK_PATIENCE_S, False
        while True:
            try:
                return AppRpc(self._cluster).send(calls, part=part)
            except (Unavailable, DisksNearlyFull) as error:
                if not (is_patient and is_in_task() and time.monotonic() < deadline_s):
                    if isinstance(error, DisksNearlyFull):
                        raise
                    raise BrokerUnavailable(str(error)) from error
                if not has_warned:
                    logger.warning("the task waits for the cluster, for up to %d s: %s", TASK_PATIENCE_S, error)
                    has_warned = True
            time.sleep(_RETRY_PAUSE_S)


broker_for = cache(Broker)


async def _who_am_i(client: ClientPart) -> WhoAmIResponse:
    return await ClientRpc(client).call(lambda stubs: stubs.access.WhoAmI, WhoAmIRequest())


def is_in_task() -> bool:
    return bool(current_task) and not (current_task.request.called_directly or current_task.request.is_eager)
