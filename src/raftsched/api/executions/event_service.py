"""EventService: streams the change feed, the ordered record of what has happened to jobs and executions.

A position in the feed is a Raft log index. Each stream reads its next batch from the store only after the client has
accepted the previous batch. A slow client therefore ties up one batch and no read transaction, and does not delay other
clients.
"""

import asyncio
import time
from collections.abc import AsyncIterator

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import ENDS_STREAMS, CoreGate
from raftsched.api.jobs.names import id_of
from raftsched.api.ports import Core
from raftsched.inputs import validate
from raftsched.model.errors import (
    FeedPositionLost,
    InvalidField,
    NoQuorum,
    TooManyRequests,
)
from raftsched.state.queries.feed import FeedFilter, check_position, read_batch, with_successors
from raftsched.state.queries.jobs import jobs_of_name
from raftsched.store.environment import View
from raftsched.store.records.feed_rows import FeedHead
from raftsched.v1 import cluster_pb2, event_pb2, event_pb2_grpc, job_pb2

MAX_STREAMS = 1_000
MAX_FILTER_JOBS = 1_000
# How often streams check whether the core thread has committed new writes to LMDB, which makes them readable. Streams
# never force such a commit, because it would block the core thread.
POLL_INTERVAL_S = 0.1
# A stream without events sends its position every HEARTBEAT_S, or every PROGRESS_S while the position advances.
HEARTBEAT_S = 3.5
PROGRESS_S = 1.0
# A stream survives this long without a leader, which is enough for an election. Then it fails, and the client tries
# another node.
LEADERLESS_S = 4.0
_SHARED_BATCHES = 32

Batch = event_pb2.WatchEventsResponse


class EventService(event_pb2_grpc.EventServiceServicer):
    """The gRPC servicer for the change feed."""

    def __init__(self, gate: CoreGate) -> None:
        self._gate = gate
        self._core = gate.core
        self._reader = _SharedReader(gate.core)
        self._streams = 0

    async def WatchEvents(self, request: event_pb2.WatchEventsRequest, context: RpcContext) -> AsyncIterator[Batch]:
        _check_filter(request.filter)
        if self._streams >= MAX_STREAMS:
            raise TooManyRequests(f"This node already serves {MAX_STREAMS:,} event streams.", limit=str(MAX_STREAMS))
        self._streams += 1
        try:
            position, wanted = await self._open(request, context)
            yield Batch(index=position)
            sent_index = position
            sent_s = led_s = time.monotonic()
            while True:
                if self._core.machine.committed_index > position:
                    batch, wanted = await self._reader.read(position, wanted)
                    position = batch.index
                else:
                    await self._reader.wait_for_commit()
                    batch = Batch(index=position)
                now_s = time.monotonic()
                if self._has_leader():
                    led_s = now_s
                elif now_s - led_s > LEADERLESS_S:
                    raise NoQuorum()
                if batch.events or now_s - sent_s >= (PROGRESS_S if position > sent_index else HEARTBEAT_S):
                    yield batch
                    sent_index, sent_s = position, now_s
        finally:
            self._streams -= 1

    def _has_leader(self) -> bool:
        """Whether the node has a quorum.

        Raises an error that ends the stream if the node is shutting down, has corrupt data, has stalled, or is not a
        member of the cluster.
        """
        health = self._core.health
        if health in ENDS_STREAMS:
            raise ENDS_STREAMS[health]()
        return health != cluster_pb2.NODE_HEALTH_NO_QUORUM

    async def _open(self, request: event_pb2.WatchEventsRequest, context: RpcContext) -> tuple[int, FeedFilter]:
        """Returns the stream's starting position and its resolved filter."""
        if not self._has_leader():
            raise NoQuorum()
        # The read must be linearizable. Otherwise, if the client's position were ahead of this node, the node could not
        # know whether it is merely lagging, or whether the position comes from another cluster and must be refused.
        current = job_pb2.ReadOptions(linearizable=True)
        return await self._gate.read(
            lambda view: (_first_position(view, request), _resolve_filter(view, request)), current, context
        )


class _SharedReader:
    """Reads the feed for all streams of a node. They share one poll timer, and identical reads share one batch."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._batches: dict[tuple[int, FeedFilter], asyncio.Task[tuple[Batch, FeedFilter]]] = {}
        self._timer: asyncio.Task[None] | None = None
        # Streams use at most one thread of the pool at a time, so that threads remain free for other calls.
        self._read_lock = asyncio.Lock()

    async def wait_for_commit(self) -> None:
        """Waits for the next commit of the store or the next change of health, but for at most a second."""
        if self._timer is None or self._timer.done():
            self._timer = asyncio.create_task(self._poll(self._core.machine.committed_index, self._core.health))
        await asyncio.shield(self._timer)

    async def _poll(self, index: int, health: int) -> None:
        for _ in range(round(PROGRESS_S / POLL_INTERVAL_S)):
            await asyncio.sleep(POLL_INTERVAL_S)
            await self._core.fresh()
            if (self._core.machine.committed_index, self._core.health) != (index, health):
                return

    async def read(self, position: int, wanted: FeedFilter) -> tuple[Batch, FeedFilter]:
        """Returns the batch after `position`, and the filter for the next read.

        The batch is shared, so callers must not modify it. If a new job takes a name that the filter watches, the
        returned filter includes that job too. Raises FeedPositionLost if the feed no longer reaches back to `position`.
        """
        task = self._batches.get((position, wanted))
        if task is None:
            task = self._batches[position, wanted] = asyncio.create_task(self._read(position, wanted))
            if len(self._batches) > _SHARED_BATCHES:
                del self._batches[next(iter(self._batches))]
        return await asyncio.shield(task)

    async def _read(self, position: int, wanted: FeedFilter) -> tuple[Batch, FeedFilter]:
        def read() -> tuple[Batch, FeedFilter]:
            with self._core.store.read() as view:
                present = with_successors(view, wanted)
                return read_batch(view, position, present), present

        async with self._read_lock:
            return await asyncio.to_thread(read)


def _first_position(view: View, request: event_pb2.WatchEventsRequest) -> int:
    newest, kept_after = view.state().applied_index, FeedHead.read(view).kept_after
    if not request.HasField("after_index"):
        return kept_after if request.from_oldest else newest
    if request.after_index > newest:
        raise FeedPositionLost(
            f"The cluster is at index {newest}, so index {request.after_index} comes from another cluster or from"
            " before a restore. Read the present state again, and watch from there.",
            kept_after=str(kept_after),
        )
    check_position(view, request.after_index)
    return request.after_index


def _check_filter(wanted: event_pb2.EventFilter) -> None:
    for event_type in set(wanted.types):
        if not event_type or event_type not in event_pb2.EventType.values():
            raise InvalidField(f"{event_type} is not an EventType such as JOB_CREATED", field="filter.types")
    validate.check_source(wanted, "filter")
    if max(len(wanted.job_ids), len(wanted.job_names)) > MAX_FILTER_JOBS:
        raise InvalidField(f"at most {MAX_FILTER_JOBS:,} jobs are allowed", field="filter.job_ids")
    for job in wanted.job_ids:
        validate.check_id(job, "filter.job_ids")
    for name in wanted.job_names:
        validate.check_job_name(name, "filter.job_names")


def _resolve_filter(view: View, request: event_pb2.WatchEventsRequest) -> FeedFilter:
    """Returns the request's filter, with each job name resolved to its current job and the jobs that it has replaced.

    Raises JobNotFound.
    """
    wanted, names = request.filter, frozenset(request.filter.job_names)
    jobs = frozenset(wanted.job_ids)
    for name in wanted.job_names:
        jobs |= {id_of(view, wanted.namespace, name, "filter.job_names"), *jobs_of_name(view, wanted.namespace, name)}
    return FeedFilter(
        frozenset(wanted.types), wanted.namespace, wanted.queue, wanted.handler, jobs, request.counts_only, names
    )
