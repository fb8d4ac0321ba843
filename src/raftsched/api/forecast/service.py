"""ForecastService: forecasts how many runs will become due, lists upcoming DST changes, and compares two schedules.

The service validates each request, and computes the response on a thread. The forecast of runs (the *load*) is in
`load.py`, and the DST changes in `clock_changes.py`.
"""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from raftsched.api.calls.field_paths import within
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.api.forecast.clock_changes import list_clock_changes
from raftsched.api.forecast.load import MINUTE_MS, Load, count_load
from raftsched.api.jobs.messages import optional_timestamp, timestamp
from raftsched.api.jobs.names import requested_job
from raftsched.api.queues.service import rates_message
from raftsched.api.schedules.preview import MAX_TICKS, preview_changed, preview_new, preview_registered
from raftsched.api.schedules.recurrence import uses_calendars
from raftsched.api.search.paging import Listing, Paging
from raftsched.inputs.validate import timestamp_ms
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS
from raftsched.model.plans import compare_ticks
from raftsched.state.queries.waiting_flows import WaitingFlows, count_waiting_flows
from raftsched.state.rules.occurrences.calendars import calendar_finder
from raftsched.store.environment import View
from raftsched.v1 import forecast_pb2, forecast_pb2_grpc, job_pb2

# GetLoad also reports how many executions per second become ready, are leased, succeed and fail. The rates are averaged
# over this window. It is short, so that they follow quickly when a backlog is worked off.
_RATE_WINDOW_MS = 5_000
# A forecast that cost at least this many microseconds is cached for 50 times as long as it took. Open dashboards then
# use at most 2 % of a node's time.
_COSTLY_WORK = 5_000
_WORK_PER_REUSED_MS = 20


class _Counts(NamedTuple):
    load: Load
    waiting: WaitingFlows
    # The log index at which they were counted.
    applied_index: int

    def is_reusable(self, now_ms: int) -> bool:
        work = self.load.work + self.waiting.work
        return work >= _COSTLY_WORK and 0 <= now_ms - self.load.now_ms < work // _WORK_PER_REUSED_MS


class ForecastService(forecast_pb2_grpc.ForecastServiceServicer):
    """The gRPC servicer for forecasts."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._core = gate.core
        self._wall_ms = wall_ms
        self._counting = asyncio.Lock()
        # The cached forecasts, by their length in minutes.
        self._loads: dict[int, _Counts] = {}

    async def GetLoad(self, request: forecast_pb2.GetLoadRequest, context: RpcContext) -> forecast_pb2.GetLoadResponse:
        minutes = _at_most(request.minutes, 1_440, "minutes") or 60
        await self._gate.wait_readable(request.read, context)
        async with self._counting:
            load, waiting, index = await asyncio.to_thread(self._load, minutes, request.read, self._now_ms())
        machine, start_ms = self._core.machine, load.now_ms - load.now_ms % MINUTE_MS
        return forecast_pb2.GetLoadResponse(
            count_time=timestamp(load.now_ms),
            minutes=[
                forecast_pb2.LoadMinute(start_time=timestamp(start_ms + number * MINUTE_MS), due=due)
                for number, due in enumerate(load.by_minute)
            ],
            overdue=load.overdue,
            oldest_overdue_time=optional_timestamp(load.oldest_overdue_ms),
            estimated=load.is_estimate,
            ready=machine.queues.total_ready,
            running=machine.counters.leased,
            rates=rates_message(machine.queues.total_rates.per_s(self._now_ms(), _RATE_WINDOW_MS)),
            waiting_flows=waiting.flows,
            more_waiting_flows=waiting.has_more,
            index=index,
        )

    def _load(self, minutes: int, read: job_pb2.ReadOptions, now_ms: int) -> _Counts:
        loads = {size: counts for size, counts in self._loads.items() if counts.is_reusable(now_ms)}
        if minutes not in loads or read.linearizable or loads[minutes].applied_index < read.min_index:
            with self._core.store.read() as view:
                loads[minutes] = _Counts(
                    count_load(view, now_ms, minutes), count_waiting_flows(view), view.state().applied_index
                )
        self._loads = loads
        return loads[minutes]

    async def ListClockChanges(
        self, request: forecast_pb2.ListClockChangesRequest, context: RpcContext
    ) -> forecast_pb2.ListClockChangesResponse:
        days, now_ms = _at_most(request.days, 400, "days") or 366, self._now_ms()
        paging = Paging(request, Listing.CLOCK_CHANGES, str(days).encode())

        def read_view(view: View) -> forecast_pb2.ListClockChangesResponse:
            changes, following = list_clock_changes(
                view, now_ms, now_ms + days * DAY_MS, first=paging.position or 0, limit=paging.limit
            )
            return forecast_pb2.ListClockChangesResponse(
                changes=changes, next_page_token=paging.token(following), index=view.state().applied_index
            )

        return await self._gate.read(read_view, request.read, context)

    async def CompareSchedules(
        self, request: forecast_pb2.CompareSchedulesRequest, context: RpcContext
    ) -> forecast_pb2.CompareSchedulesResponse:
        if request.WhichOneof("old") is None:
            raise InvalidField("One of job_id, job_name and old_job is required.", field="job_id")
        if not request.HasField("new_job"):
            raise InvalidField("A job is required.", field="new_job")
        count = _at_most(request.count, MAX_TICKS, "count") or 20
        after_ms = timestamp_ms(request.after, "after") if request.HasField("after") else self._wall_ms()
        reads_state = not request.HasField("old_job") or uses_calendars([request.old_job, request.new_job])
        await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=reads_state), context)
        return await asyncio.to_thread(self._compare, request, after_ms, count)

    def _compare(
        self, request: forecast_pb2.CompareSchedulesRequest, after_ms: int, count: int
    ) -> forecast_pb2.CompareSchedulesResponse:
        with self._core.store.read() as view:
            if request.HasField("old_job"):
                with within("old_job", instead_of="job"):
                    old = preview_new(request.old_job, after_ms, count, calendar_finder(view))
                with within("new_job", instead_of="job"):
                    new = preview_new(request.new_job, after_ms, count, calendar_finder(view))
            else:
                job = requested_job(view, request)
                old = preview_registered(view, job, after_ms, count)
                with within("new_job", instead_of="job"):
                    new = preview_changed(view, job, request.new_job, after_ms, count)
            index = view.state().applied_index
        old_ms, new_ms = ([tick.ToMilliseconds() for tick in preview.ticks] for preview in (old, new))
        ticks = [
            forecast_pb2.ComparedTick(time=timestamp(time_ms), in_old=in_old, in_new=in_new)
            for time_ms, in_old, in_new in compare_ticks(old_ms, new_ms, count)
        ]
        return forecast_pb2.CompareSchedulesResponse(ticks=ticks, old_preview=old, new_preview=new, index=index)

    def _now_ms(self) -> int:
        return max(self._wall_ms(), self._core.machine.now_ms)


def _at_most(number: int, limit: int, field: str) -> int:
    if number > limit:
        raise InvalidField(f"{number:,} is more than {limit:,}", field=field, limit=str(limit))
    return number
