"""Makes an application's calls to its cluster: sends, broadcasts, revokes and purges.

The calls use the SDK's threadless client, so they work before and after a fork, and under gevent.
"""

import contextlib
import logging
import time
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from functools import cache, lru_cache, partial
from typing import TYPE_CHECKING, Any, TypeVar, cast

from celery import Celery, current_task
from celery.utils.time import rate

from raftsched.celery import internals, messages, revokes
from raftsched.celery.helper import Helper
from raftsched.celery.messages import Message
from raftsched.celery.options import Options, handler_of
from raftsched.client import AccessMode, Broadcast, BulkKind, Client, JobSpec, ReceivedBroadcasts, RetryPolicy
from raftsched.client.calls.waiting import never_runs
from raftsched.client.errors import (
    IdempotencyConflict,
    InvalidField,
    JobNotFound,
    PermissionDenied,
    QueueNotFound,
    Unavailable,
)
from raftsched.client.messages import convert
from raftsched.client.messages.fields import set_time
from raftsched.client.tasks.connection import Calls, Connected
from raftsched.client.transport.pem_files import PemFiles
from raftsched.model import limits
from raftsched.v1 import job_pb2

if TYPE_CHECKING:
    import grpc

logger = logging.getLogger(__name__)

T = TypeVar("T")

# Every job of a Celery message has this label, and a task's job has its id under ID_LABEL.
LABELS = {"sender": "celery"}
ID_LABEL = "celery.id"
# The handler of a message that is no task, such as one for a custom consumer.
_PLAIN_HANDLER = "celery.message"
# Attempts are used only when Celery requeues a task whose process has died or timed out. The task runs up to ten times.
# The eleventh attempt only stores its failure, which ends its chord.
_RETRY = RetryPolicy(max_attempts=11, max_backoff=10, jitter=0.5)
_MAX_PRIORITY = 9
_UNLIMITED_CONCURRENCY = 1_000_000
# How long a running task waits for the cluster. Celery would give up within seconds, and lose the rest of its chain.
_TASK_PATIENCE_S = 600.0
_RETRY_PAUSE_S = 0.5


class BrokerUnavailable(Exception):
    """The cluster cannot be reached. kombu retries, and then raises its OperationalError."""


class Broker:
    """One cluster and namespace. All of a process's connections to it share this object; see `broker_for`."""

    def __init__(self, url: str, options: Options) -> None:
        self.url = url
        self.options = options
        credentials = None if options.tls_files is None else PemFiles(*options.tls_files)
        self._cluster = Connected(options.addresses, options.namespace, cast("grpc.ChannelCredentials", credentials))
        self._cluster.token = options.token
        self._cluster.send_timeout = options.send_timeout
        # The helper process, while a Celery worker runs in this process or in the one that has forked it.
        self.helper: Helper | None = None

    @property
    def apps(self) -> list[Celery]:
        """The applications that use this broker. kombu does not tell a transport for which of them it works."""
        return internals.apps_with_broker(self.url)

    def check_connection(self) -> None:
        self._call(Client.who_am_i, is_patient=True)

    def check_access(self, queue: str) -> None:
        """Raises PermissionDenied for a queue that the token does not cover, which would cost a worker its session."""
        identity, name = self._call(Client.who_am_i), self.options.queue(queue)
        if identity.mode is AccessMode.ENFORCE and identity.grant and not {"*", name} & {*identity.grant.queues}:
            raise PermissionDenied(f"The grant {identity.grant.name} lacks the queue {name}: add that queue, or '*'.")

    def cluster_level(self) -> int:
        return self._call(Client.status).level

    def send(self, message: Message, queue: str, request_id: str) -> None:
        """Creates the message's job. A repeated `request_id` creates no second one, even for another message."""
        request = self._request(message, queue, request_id)
        # The repeated send of a periodic task differs, for example in its sender and its `expires`.
        with contextlib.suppress(IdempotencyConflict):
            self._call(lambda client: client._create(request, id_only=True), is_patient=True)

    def _request(self, message: Message, queue: str, request_id: str) -> job_pb2.CreateJobRequest:
        headers, (payload, content_type) = message["headers"], messages.encode(message)
        task, task_id = headers.get("task"), str(headers.get("id") or "")
        priority = min(max(int(message["properties"].get("priority") or 0), 0), _MAX_PRIORITY)
        per_s = self._rate_limit(task) if task and self.options.shared_rate_limits else 0.0
        shared = _shared_settings(self.options, task, queue, priority, content_type, per_s)
        request = job_pb2.CreateJobRequest(job=shared, request_id=request_id)
        job = request.job
        job.payload = convert.encode_payload(payload)[0]
        if 0 < len(task_id) <= limits.LABEL_VALUE_MAX_LENGTH and task_id.isprintable():
            job.labels[ID_LABEL] = task_id
        if task and (eta := headers.get("eta")):
            set_time(job.run_at, _parsed_eta(eta), "eta")
        return request

    def _rate_limit(self, task_name: str) -> float:
        """Returns a task's `rate_limit` in tasks per second, or 0."""
        limits_per_s = (rate(getattr(app.tasks.get(task_name), "rate_limit", None)) for app in self.apps)
        return float(next(filter(None, limits_per_s), 0))

    def revoke(self, task_ids: Iterable[object]) -> None:
        self._call(partial(Client.put_keys, values=revokes.keys_of(task_ids), keep=revokes.KEEP), is_patient=True)

    def publish(self, topic: str, data: bytes) -> None:
        """Sends a broadcast. A worker leaves that to its helper, so that an outage does not block its event loop."""
        if self.helper is not None and self.helper.is_usable:
            self.helper.call("publish", topic, data)
        else:
            self._call(lambda client: client.publish_broadcasts([Broadcast(topic, data)]))

    def receive(self, topics: Sequence[str], cursor: str, wait_s: float = 0.0) -> ReceivedBroadcasts:
        return self._call(lambda client: client.receive_broadcasts(topics, cursor, wait=wait_s))

    def has_schedule(self, name: str) -> bool:
        """Whether an unfinished job has this name. A paused one counts."""
        try:
            return not never_runs(self._call(lambda client: client.get_by_name(name, linearizable=True)))
        except JobNotFound:
            return False

    def size(self, queue: str) -> int:
        """Returns the number of the queue's jobs that are due and wait for a worker."""
        try:
            return self._call(lambda client: client.get_queue(self.options.queue(queue))).ready
        except QueueNotFound:
            return 0

    def purge(self, queue: str) -> int:
        """Cancels the queue's Celery jobs that no worker has leased, and returns their number."""
        where: dict[str, Any] = {"queue": self.options.queue(queue), "labels": LABELS}
        action = self._call(lambda client: client.create_bulk_action(BulkKind.CANCEL_JOBS, **where))
        return self._call(lambda client: client.wait_bulk_action(action.id)).changed

    def _call(self, calls: Calls[T], *, is_patient: bool = False) -> T:
        """Calls within the send timeout. With `is_patient`, a running task tries for longer."""
        deadline_s, has_warned = time.monotonic() + _TASK_PATIENCE_S, False
        while True:
            try:
                return self._cluster._send(calls)
            except Unavailable as error:
                if not (is_patient and _is_in_task() and time.monotonic() < deadline_s):
                    raise BrokerUnavailable(str(error)) from error
                if not has_warned:
                    logger.warning("the task waits for the cluster, for up to %d s: %s", _TASK_PATIENCE_S, error)
                    has_warned = True
            time.sleep(_RETRY_PAUSE_S)


broker_for = cache(Broker)


@lru_cache(maxsize=4_096)
def _shared_settings(
    options: Options, task: str | None, queue: str, priority: int, content_type: str, rate_per_s: float
) -> job_pb2.Job:
    """Returns the part of a job that many sends share. Building it would take a fifth of each send's time."""
    handler = handler_of(task) if task else _PLAIN_HANDLER
    spec = JobSpec(
        handler,
        content_type=content_type,
        queue=options.queue(queue),
        priority=priority,
        labels=LABELS,
        retry=_RETRY,
        # Unlike a limit on the handler, the rate of a concurrency key needs no admin.
        concurrency_key=handler[-limits.CONCURRENCY_KEY_MAX_LENGTH :] if rate_per_s else "",
        concurrency_limit=_UNLIMITED_CONCURRENCY if rate_per_s else 0,
        concurrency_rate_per_s=rate_per_s,
    )
    return convert.job_message(spec, options.namespace)


def _is_in_task() -> bool:
    return bool(current_task) and not (current_task.request.called_directly or current_task.request.is_eager)


def _parsed_eta(eta: object) -> datetime:
    """Reads the header as a Celery worker does, for which a time without a zone is in UTC."""
    try:
        parsed = eta if isinstance(eta, datetime) else datetime.fromisoformat(str(eta))
    except ValueError:
        raise InvalidField(f"{eta!r} is neither a datetime nor a time in ISO 8601", field="eta") from None
    return parsed if parsed.tzinfo else parsed.replace(tzinfo=UTC)
