"""`Client.watch`, which reads the change feed and fails over to another node when its stream breaks.

The *change feed* is the ordered stream of events about jobs, executions and alerts, which every node serves.
"""

from collections.abc import AsyncIterator, Iterable
from functools import partial
from typing import cast

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import JobNotFound, PermissionDenied, RaftschedError, Unauthenticated, Unavailable
from raftsched.client.messages.fields import assign, build, extend, member_name
from raftsched.client.messages.names import id_of
from raftsched.client.transport import blocking
from raftsched.client.transport.stubs import Metadata, Stream, Stubs
from raftsched.client.types.events import EventBatch, EventType
from raftsched.v1 import event_pb2

_Stream = Stream[event_pb2.WatchEventsResponse]

# Nodes send a batch at least every 5 seconds, so a stream that is silent for this long is dead.
_SILENCE_S = 12.0
_REOPEN_AFTER_S = 0.05


class EventCalls(ClientPart):
    """The change feed method of Client."""

    async def watch(
        self,
        *,
        after_index: int | None = None,
        from_oldest: bool = False,
        types: Iterable[EventType] = (),
        namespace: str | None = None,
        queue: str = "",
        handler: str = "",
        jobs: Iterable[int | str] = (),
    ) -> AsyncIterator[EventBatch]:
        """Yields the changes of jobs, executions and alerts, in order. No event is lost or repeated when a node fails.

        The first batch is empty, and its `index` is the starting position. Empty batches also arrive while nothing
        happens. Raises FeedPositionLost if the next events are no longer retained, and Unavailable if no node responds
        within the client's timeout.

        Args:
            after_index: Starts after the batch with this index. Default: starts when the first batch is requested.
            from_oldest: Without `after_index`, starts at the oldest retained event.
            types: Only events of these types.
            namespace: Default: the client's namespace. "" means all namespaces, plus the cluster's alarms.
            queue: Only events of this queue.
            handler: Only events of this handler.
            jobs: Only the events of these jobs, by id or name. A name also covers the replaced jobs of that name, and
                jobs that take the name later. With `namespace=""`, it does so only if the client's namespace is
                "default".
        """
        request = build(event_pb2.WatchEventsRequest, after_index=after_index, from_oldest=from_oldest)
        wanted = request.filter
        assign(wanted, "namespace", self.namespace if namespace is None else namespace)
        assign(wanted, "queue", queue)
        assign(wanted, "handler", handler)
        for one in [types] if isinstance(types, str) else types:
            extend(wanted, "types", ["EVENT_TYPE_" + member_name(EventType, one, "types")])
        for job in [jobs] if isinstance(jobs, int | str) else jobs:
            if isinstance(job, str):
                # Send the id as well, because the job may have lost its name by the time the stream is reopened.
                wanted.job_ids.append(await id_of(self, job, linearizable=True, namespace=namespace or ""))
                # Without a namespace in the filter, the node resolves names in "default". If the job is in another
                # namespace, only its id is sent.
                if wanted.namespace or self.namespace == "default":
                    wanted.job_names.append(job)
            else:
                extend(wanted, "job_ids", [job], "jobs")
        while True:
            batch: event_pb2.WatchEventsResponse | None
            try:
                stream, batch = await self._pool.call(
                    lambda stubs: partial(_open, stubs), request, timeout_s=self._timeout_s
                )
            except JobNotFound as error:
                if (gone := error.metadata.get("name", "")) not in wanted.job_names:
                    raise
                wanted.job_names.remove(gone)
                continue
            try:
                while batch is not None:
                    request.after_index = batch.index
                    self._index = max(self._index, batch.index)
                    yield EventBatch(batch)
                    batch = await _next_batch(stream)
            finally:
                stream.cancel()
            await blocking.sleep(_REOPEN_AFTER_S)


async def _open(
    stubs: Stubs,
    request: event_pb2.WatchEventsRequest,
    *,
    timeout: float,  # noqa: ASYNC109
    metadata: Metadata,
) -> tuple[_Stream, event_pb2.WatchEventsResponse]:
    """Opens a stream and returns it with its first batch, so that the pool can retry this like a unary call."""
    stream = cast("_Stream", stubs.events.WatchEvents(request, metadata=metadata))
    try:
        if (first := await stream.read(timeout)) is None:
            raise Unavailable("the node ended the stream of events at once")
    except BaseException:
        stream.cancel()
        raise
    return stream, first


async def _next_batch(stream: _Stream) -> event_pb2.WatchEventsResponse | None:
    """Returns the next batch, or None if the stream has broken and should be reopened."""
    try:
        return await stream.read(_SILENCE_S)
    except RaftschedError as error:
        # A revoked token may have a replacement in the token file. If it has none, reopening raises the refusal.
        if error.retryable or isinstance(error, Unauthenticated | PermissionDenied):
            return None
        raise
