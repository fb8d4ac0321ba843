"""QueueService: reports the status, history and workers of queues, and pauses and resumes queues.

A queue is not created explicitly. It is a name that routes jobs to the workers that serve it.
"""

import asyncio
from collections.abc import Callable, Sequence
from heapq import nsmallest
from itertools import chain, starmap

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import once
from raftsched.api.cluster.service import worker_messages
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.messages import duration, timestamp
from raftsched.api.queues.handler_stats import HandlerStats
from raftsched.api.queues.pool_slots import overload_cap
from raftsched.api.search.paging import Listing, Paging, decode_text_token, encode_text_token, page_size
from raftsched.inputs.validate import check_handler, check_namespace, check_queue, check_text
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField, QueueNotFound
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.state.queries.backlogs import queue_figures, unfired_lanes
from raftsched.state.queries.cluster import get_worker
from raftsched.state.queries.demand import count_leasable, recent_slots
from raftsched.state.queries.hosts import absent_queues, all_hosts, judge
from raftsched.state.queries.jobs import DEFAULT_NAME
from raftsched.state.queries.pages import PAGE_MAX_BYTES
from raftsched.state.queries.queues import count_retrying, count_scheduled, list_queues, queue_history
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.state.scheduler.queues import QueueStats
from raftsched.store.environment import View
from raftsched.store.queues.history_rows import BUCKET_MS, Figures
from raftsched.v1 import job_pb2, queue_pb2, queue_pb2_grpc

_MOST_HOSTS = 10_000
_MOST_NAMESPACES = 20


class QueueService(queue_pb2_grpc.QueueServiceServicer):
    """The gRPC servicer for queues."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._core = gate.core
        self._wall_ms = wall_ms
        self._handler_stats = HandlerStats(gate, self._now_ms)

    async def ListQueues(
        self, request: queue_pb2.ListQueuesRequest, context: RpcContext
    ) -> queue_pb2.ListQueuesResponse:
        if request.prefix:
            check_queue(request.prefix, "prefix")
        limit, scope = page_size(request.page_size), f"{request.busy}/{request.prefix}".encode()
        after = decode_text_token(request.page_token, Listing.QUEUES, scope)
        await self._gate.wait_readable(request.read, context)
        queues, now_ms = self._core.machine.queues, self._now_ms()

        def read_view() -> queue_pb2.ListQueuesResponse:
            with self._core.store.read() as view:
                figures = queue_figures(view, queues, now_ms, afresh=request.read.linearizable)
                page = list_queues(view, figures, prefix=request.prefix, busy=request.busy, after=after, limit=limit)
                return queue_pb2.ListQueuesResponse(
                    queues=[self._message(view, stats, now_ms) for stats in page.items],
                    next_page_token=encode_text_token(Listing.QUEUES, scope, page.next) if page.next else "",
                    index=view.state().applied_index,
                )

        return await asyncio.to_thread(read_view)

    async def GetQueue(self, request: queue_pb2.GetQueueRequest, context: RpcContext) -> queue_pb2.GetQueueResponse:
        check_queue(request.name, "name")
        await self._gate.wait_readable(request.read, context)
        with self._core.store.read() as view:
            self._check_exists(view, request.name)
            index = view.state().applied_index
        queue = await self._status(request.name, afresh=request.read.linearizable)
        return queue_pb2.GetQueueResponse(queue=queue, index=index)

    async def GetQueueHistory(
        self, request: queue_pb2.GetQueueHistoryRequest, context: RpcContext
    ) -> queue_pb2.GetQueueHistoryResponse:
        check_queue(request.name, "name")

        def read_view(view: View) -> queue_pb2.GetQueueHistoryResponse:
            buckets = queue_history(view, request.name, self._now_ms())
            # A queue's history outlives its last job, so report "not found" only if the history is empty too.
            if not any(map(any, buckets.values())):
                self._check_exists(view, request.name)
            return queue_pb2.GetQueueHistoryResponse(
                steps=starmap(_bucket_message, buckets.items()),
                step_length=duration(BUCKET_MS),
                index=view.state().applied_index,
            )

        return await self._gate.read(read_view, request.read, context)

    async def GetQueueOutlook(
        self, request: queue_pb2.GetQueueOutlookRequest, context: RpcContext
    ) -> queue_pb2.GetQueueOutlookResponse:
        check_queue(request.name, "name")

        def read_view(view: View) -> queue_pb2.GetQueueOutlookResponse:
            self._check_exists(view, request.name)
            retrying = count_retrying(view, request.name)
            scheduled = count_scheduled(view, request.name, self._now_ms())
            return queue_pb2.GetQueueOutlookResponse(
                retrying=retrying.number,
                retrying_is_partial=retrying.is_partial,
                scheduled=scheduled.number,
                scheduled_is_partial=scheduled.is_partial,
                index=view.state().applied_index,
            )

        return await self._gate.read(read_view, request.read, context)

    async def GetDemand(self, request: queue_pb2.GetDemandRequest, context: RpcContext) -> queue_pb2.GetDemandResponse:
        if not 1 <= len(request.queues) <= limits.SESSION_QUEUES_MAX:
            raise InvalidField(f"must name 1–{limits.SESSION_QUEUES_MAX} queues", field="queues")
        for name in request.queues:
            check_queue(name, "queues")
        await self._gate.wait_readable(request.read, context)
        slots = (await self._core.status()).overload_slots
        machine, now_ms = self._core.machine, self._now_ms()
        stats = [machine.queues.stats(name, now_ms) for name in set(request.queues)]
        unpaused = {queue.name for queue in stats if queue.pause is None}
        running, ready = sum(queue.running for queue in stats), machine.lane_counts(unpaused)

        def read_view(view: View) -> queue_pb2.GetDemandResponse:
            waiting = chain(ready, unfired_lanes(view, unpaused, now_ms))
            leasable = count_leasable(waiting, machine.queues.limits, now_ms)
            recent = recent_slots(view, machine.queues, unpaused, now_ms)
            response = queue_pb2.GetDemandResponse(
                demand=max(running + leasable, recent),
                running=running,
                leasable=leasable,
                recent=recent,
                index=view.state().applied_index,
            )
            if slots:
                response.overload_cap = overload_cap(view, machine, request.queues, slots)
                response.demand = min(response.demand, response.overload_cap)
            return response

        # Wait for a view that is as new as the in-memory counts above, which change before the store commits. With an
        # older view, a job that has just fired would count twice: as ready and as unfired.
        return await self._gate.read(read_view, job_pb2.ReadOptions(min_index=machine.applied_index), context)

    async def PauseQueue(
        self, request: queue_pb2.PauseQueueRequest, context: RpcContext
    ) -> queue_pb2.PauseQueueResponse:
        check_queue(request.name, "name")
        check_text(request.note, limits.PAUSE_NOTE_MAX_LENGTH, "note")
        pause = command_pb2.PauseQueue(queue=request.name, note=request.note)
        await self._gate.submit(
            command_pb2.Command(pause_queue=pause, once=once(request, "queue", request.name)), context
        )
        return queue_pb2.PauseQueueResponse(queue=await self._status(request.name), index=self._gate.response_index)

    async def ResumeQueue(
        self, request: queue_pb2.ResumeQueueRequest, context: RpcContext
    ) -> queue_pb2.ResumeQueueResponse:
        check_queue(request.name, "name")
        resume = command_pb2.ResumeQueue(queue=request.name)
        await self._gate.submit(
            command_pb2.Command(resume_queue=resume, once=once(request, "queue", request.name)), context
        )
        return queue_pb2.ResumeQueueResponse(queue=await self._status(request.name), index=self._gate.response_index)

    async def ListWorkers(
        self, request: queue_pb2.ListWorkersRequest, context: RpcContext
    ) -> queue_pb2.ListWorkersResponse:
        if request.queue:
            check_queue(request.queue)
        paging = Paging(request, Listing.WORKERS, request.queue.encode())
        await self._gate.wait_readable(request.read, context)
        return await asyncio.to_thread(self._workers, request.queue, paging)

    async def ListHosts(self, request: queue_pb2.ListHostsRequest, context: RpcContext) -> queue_pb2.ListHostsResponse:
        check_namespace(namespace := request.namespace or DEFAULT_NAME)
        check_handler(handler := request.handler or SHELL_HANDLER)
        if len(request.names) > _MOST_HOSTS:
            raise InvalidField(f"at most {_MOST_HOSTS:,} are allowed", field="names", limit=str(_MOST_HOSTS))
        for number, name in enumerate(request.names):
            check_queue(name, f"names[{number}]")
        await self._gate.wait_readable(request.read, context)
        return await asyncio.to_thread(self._hosts, namespace, request.names, handler)

    def _hosts(self, namespace: str, names: Sequence[str], handler: str) -> queue_pb2.ListHostsResponse:
        machine = self._core.machine
        with self._core.store.read() as view:
            found = [judge(machine, namespace, name, handler) for name in names] or all_hosts(view, machine, namespace)
            response = queue_pb2.ListHostsResponse(index=view.state().applied_index)
        absent = absent_queues(machine)
        for one in found:
            host = response.hosts.add(name=one.name, problem=one.problem, has_worker=one.has_worker, paused=one.paused)
            host.absent = one.name in absent
        return response

    async def ListHandlerStats(
        self, request: queue_pb2.ListHandlerStatsRequest, context: RpcContext
    ) -> queue_pb2.ListHandlerStatsResponse:
        return await self._handler_stats.page(request, context)

    def _workers(self, queue: str, paging: Paging) -> queue_pb2.ListWorkersResponse:
        machine = self._core.machine
        sessions = machine.queues.worker_groups.sessions_of(queue) if queue else list(machine.sessions)
        following = nsmallest(paging.limit + 1, (session for session in sessions if session >= (paging.position or 0)))
        with self._core.store.read() as view:
            response = queue_pb2.ListWorkersResponse(total=len(sessions), index=view.state().applied_index)
            size_bytes = 0
            for number, session in enumerate(following):
                if number == paging.limit or size_bytes > PAGE_MAX_BYTES // 2:
                    response.next_page_token = paging.token(session)
                    break
                if (worker := get_worker(view, session)) is not None:
                    response.workers.extend(worker_messages([worker], machine))
                    size_bytes += response.workers[-1].ByteSize()
        return response

    def _check_exists(self, view: View, name: str) -> None:
        if not self._core.machine.queues.exists(view, name):
            raise QueueNotFound(field="name", queue=name)

    def _now_ms(self) -> int:
        return max(self._wall_ms(), self._core.machine.now_ms)

    async def _status(self, name: str, *, afresh: bool = False) -> queue_pb2.QueueStatus:
        now_ms = self._now_ms()

        def read_view() -> queue_pb2.QueueStatus:
            with self._core.store.read() as view:
                figures = queue_figures(view, self._core.machine.queues, now_ms, afresh=afresh)
                return self._message(view, figures.stats(name), now_ms)

        return await asyncio.to_thread(read_view)

    def _message(self, view: View, stats: QueueStats, now_ms: int) -> queue_pb2.QueueStatus:
        pause = stats.pause
        namespaces = self._core.machine.ready_namespaces(view, stats.name) if stats.ready else []
        return queue_pb2.QueueStatus(
            name=stats.name,
            ready=stats.ready,
            waiting_namespaces=namespaces[:_MOST_NAMESPACES],
            running=stats.running,
            workers=stats.workers,
            oldest_ready_age=duration(stats.oldest_ready_age_ms) if stats.ready else None,
            rates=rates_message(self._core.machine.queues.rates(stats.name, now_ms)),
            pause=None
            if pause is None
            else queue_pb2.QueuePause(
                pause_time=timestamp(pause.paused_ms), paused_by=pause.paused_by, note=pause.note
            ),
        )


def _bucket_message(start_ms: int, one: Figures) -> queue_pb2.QueueHistoryStep:
    return queue_pb2.QueueHistoryStep(
        start_time=timestamp(start_ms),
        succeeded=one.succeeded,
        failed=one.failed,
        mean_wait=duration(round(one.wait_sum_ms / one.waits)) if one.waits else None,
        longest_wait=duration(one.longest_wait_ms) if one.waits else None,
        mean_duration=duration(round(one.duration_sum_ms / one.durations)) if one.durations else None,
        longest_duration=duration(one.longest_duration_ms) if one.durations else None,
    )


def rates_message(per_s: Sequence[float]) -> queue_pb2.QueueRates:
    """Converts rates of executions per second, in the order ready, leased, succeeded and failed, to a QueueRates."""
    return queue_pb2.QueueRates(**{f"{flow.name.lower()}_per_s": round(per_s[flow], 3) for flow in Flow})
