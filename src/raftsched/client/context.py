"""A handler's view of the execution that it runs."""

import json
import threading
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from functools import partial
from typing import Any

from raftsched.client.async_client import Client
from raftsched.client.dedup import Calls, Dedup
from raftsched.client.messages.fields import enum_value
from raftsched.client.messages.lease_block import Block
from raftsched.client.notes import Notes
from raftsched.client.progress import Progress, progress_report, progress_value
from raftsched.client.tracing import trace_headers
from raftsched.client.values import Upstream, UpstreamState
from raftsched.v1 import worker_pb2

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_event_lock = threading.Lock()
_scan_json = json.JSONDecoder().raw_decode


class StopReason(StrEnum):
    """The reason why a worker stopped a handler. Only after CANCELLED is the handler's outcome still reported."""

    # A caller has cancelled the execution. It succeeds if its handler returns all the same, and is not tried again.
    CANCELLED = "CANCELLED"
    RUN_TIMEOUT = "RUN_TIMEOUT"
    # Another worker may have the execution by now.
    LEASE_LOST = "LEASE_LOST"
    # The job's next occurrence took its place, as the overlap policy REPLACE wants it.
    REPLACED = "REPLACED"
    SHUTDOWN = "SHUTDOWN"


class ExecutionStopped(Exception):
    """The worker has stopped this execution; its result would not be accepted."""

    def __init__(self, reason: StopReason) -> None:
        self.reason = reason
        super().__init__(f"{type(self).__doc__} ({reason})")


class Context:
    """One execution, as its handler sees it.

    An execution may run more than once. `idempotency_key` is the same for every attempt of the occurrence. `token`
    grows with every lease, so a store that remembers the highest token can refuse an attempt that was overtaken.
    """

    # Defaults of the class, so that creating one, which happens for every execution, sets three attributes.
    # Why the worker has stopped this execution; None while it may go on.
    stop_reason: StopReason | None = None
    _event: threading.Event | None = None
    # Output and progress, once there are any; for the worker's own use.
    notes: Notes | None = None

    def __init__(self, block: Block, index: int, started_ms: int) -> None:
        self._block = block
        self._index = index
        self.started_ms = started_ms

    def __repr__(self) -> str:
        return f"<Context handler={self.handler} job={self.job_id} execution={self.execution_id} token={self.token}>"

    @property
    def location(self) -> tuple[Block, int]:
        """The block that holds the execution, and its index there; for the worker's own use."""
        return self._block, self._index

    @property
    def _kind(self) -> worker_pb2.JobKind:
        return self._block.kind(self._index)

    @property
    def execution_id(self) -> int:
        return self._block.ids[self._index]

    @property
    def job_id(self) -> int:
        return self._block.job_ids[self._index]

    @property
    def scheduled_for(self) -> datetime:
        """The occurrence's time on its schedule: not delayed by jitter, backoff or load."""
        return _EPOCH + timedelta(milliseconds=self._block.scheduled_for_ms[self._index])

    @property
    def attempt(self) -> int:
        """The attempt's number, from 1. A failure raises it, but a lost lease does not."""
        attempts = self._block.attempts
        return attempts[self._index] if attempts else 1

    @property
    def max_attempts(self) -> int:
        return self._kind.max_attempts

    @property
    def token(self) -> int:
        """Fencing token of the lease."""
        return self._block.token

    @property
    def idempotency_key(self) -> str:
        """Names the occurrence: the job and the milliseconds since the epoch of `scheduled_for`."""
        return f"{self.job_id}@{self._block.scheduled_for_ms[self._index]}"

    def dedup(self, key: str = "", *, keep: timedelta | float | None = None) -> Dedup:
        """Claims a key with the cluster for the time of a block. The default key is `idempotency_key`.

            async with context.dedup() as once:
                if once.done:
                    return
                once.result = await charge_the_card()

        * A block that ends without an error completes the key. Later attempts find `done`, and `result` as bytes.
        * `result` takes any value that a handler may return. A value that cannot be kept, such as one over 64 KiB,
          fails the execution for good but still completes the key.
        * After an error or a lost lease, the next run takes the key over. It cannot know how far this run came.
        * A key that another run holds raises KeyBusy, which puts this run off.

        The key is kept while its run goes on, and for `keep` after its last change (7 days by default). Use plain
        `with` in a thread or a process.
        """
        return Dedup(
            self._calls,
            key=key or self.idempotency_key,
            namespace=self.namespace,
            execution_id=self.execution_id,
            token=self.token,
            keep=keep,
        )

    def progress(self, value: Any, total: float | None = None, message: str = "") -> None:
        """Reports how far this execution has come, for people and for its next attempt.

            context.progress(done, total=len(rows), message="importing")
            context.progress({"cursor": page.next})

        `value` is any JSON value of up to 4 KiB. A number with a `total` shows as a bar. The call never waits, and any
        kind of handler may make it as often as it likes: the worker sends the latest report once a second, and when
        the attempt ends. Raises InvalidField.
        """
        self.open_notes().set_progress(progress_report(value, total, message))

    @property
    def last_progress(self) -> Progress | None:
        """The last progress of this execution's earlier attempts; None if they reported none.

        The last second of a worker that died may be missing, so the work after this point may have been done in part.
        """
        report = self._block.batch.progress.get(self.execution_id)
        return progress_value(report) if report is not None else None

    def open_notes(self) -> Notes:
        """For the worker's own use. Threads that call it at the same time get the same notes."""
        return self.notes or vars(self).setdefault("notes", Notes())

    @property
    def upstreams(self) -> tuple[Upstream, ...]:
        """The executions that this one follows, in the order in which its job names their jobs; empty without any."""
        return tuple(upstream for upstream in self.all_upstreams if upstream.execution_id)

    @property
    def all_upstreams(self) -> tuple[Upstream, ...]:
        """`upstreams`, followed by the upstreams that never ran or have not ended. Each has its `state`."""
        return tuple(
            Upstream(
                node=found.node,
                job_id=found.job_id,
                execution_id=found.execution_id,
                state=enum_value(UpstreamState, worker_pb2.UpstreamState.Name, found.state, "UPSTREAM_STATE_"),
            )
            for found in self._block.upstreams(self._index)
        )

    async def upstream_result(self, upstream: str | int) -> bytes:
        """The value that an upstream's handler returned, as bytes; empty if it returned nothing.

        Name the upstream by its step in the workflow, or by its job's id. Raises KeyError if it is not among
        `upstreams`, and NoResult if it did not succeed.
        """
        execution_id = self._upstream(upstream).execution_id
        return await self._calls.ask(partial(Client.get_result, execution_id=execution_id, linearizable=True))

    def upstream_result_sync(self, upstream: str | int) -> bytes:
        """The blocking form of upstream_result, for handlers in threads and processes."""
        return self._calls.wait(self.upstream_result(upstream))

    def _upstream(self, wanted: str | int) -> Upstream:
        for found in self.upstreams:
            if wanted == (found.node if isinstance(wanted, str) else found.job_id):
                return found
        known = ", ".join(repr(found.node or found.job_id) for found in self.upstreams) or "none"
        raise KeyError(f"{wanted!r} is no upstream of this execution; it has: {known}")

    @property
    def _calls(self) -> Calls:
        return self._block.require_calls()

    @property
    def deadline(self) -> datetime | None:
        """The time at which the attempt times out, by this machine's clock; None without a run timeout."""
        timeout_ms = self._kind.run_timeout_ms
        return _EPOCH + timedelta(milliseconds=self._block.received_ms + timeout_ms) if timeout_ms else None

    @property
    def trace_headers(self) -> dict[str, str]:
        """The W3C headers for requests made by this attempt: of the current span, or else of the creating call."""
        origin = self._block.trace(self._index)
        if (current := trace_headers()) or origin is None or origin.is_link:
            return current
        headers = {"traceparent": origin.traceparent, "tracestate": origin.tracestate}
        return {name: value for name, value in headers.items() if value}

    @property
    def namespace(self) -> str:
        return self._kind.namespace

    @property
    def handler(self) -> str:
        return self._kind.handler

    @property
    def queue(self) -> str:
        return self._kind.queue

    @property
    def tenant(self) -> str:
        return self._kind.tenant

    @property
    def content_type(self) -> str:
        return self._kind.content_type

    @property
    def payload(self) -> bytes:
        payloads = self._block.payloads
        return payloads[self._index] if payloads else b""

    def json(self) -> Any:
        """The payload, decoded from JSON. Raises ValueError."""
        payload = self.payload
        try:
            value, end = _scan_json(text := payload.decode())
        except ValueError:
            return json.loads(payload)
        # `json.loads` takes twice as long, since it allows for other encodings and for surrounding spaces.
        return value if end == len(text) else json.loads(payload)

    @property
    def cancelled(self) -> threading.Event:
        """Set when the worker stops this execution.

        A handler in a thread has to look at it, or call `raise_if_cancelled`; a coroutine gets CancelledError
        anyway, and a handler in a process is killed.
        """
        if self._event is None:
            with _event_lock:
                if self._event is None:
                    self._event = threading.Event()
            if self.stop_reason is not None:
                self._event.set()
        return self._event

    def raise_if_cancelled(self) -> None:
        """Raises ExecutionStopped once the worker has stopped this execution."""
        if self.stop_reason is not None:
            raise ExecutionStopped(self.stop_reason)

    def mark_stopped(self, reason: StopReason) -> None:
        """For the worker's own use."""
        self.stop_reason = reason
        with _event_lock:
            event = self._event
        if event is not None:
            event.set()


# Set while a handler runs. Its asyncio tasks and `asyncio.to_thread` inherit the value.
current_execution: ContextVar[Context | None] = ContextVar("raftsched_execution", default=None)


def current_context() -> Context:
    """The context of the task or handler that is running. Raises LookupError anywhere else."""
    context = current_execution.get()
    if context is None:
        raise LookupError("no execution runs here: a task has a context in a worker, but not in a direct call")
    return context


def log_fields(block: Block, index: int) -> dict[str, object]:
    """Returns the `extra` fields of every log record about an execution."""
    return {
        "execution": block.ids[index],
        "job": block.batch.job_ids[index],
        "handler": block.kind(index).handler,
        "token": block.token,
    }
