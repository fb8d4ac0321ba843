"""Client methods for forecasts: schedule previews, the upcoming load, and daylight saving time changes."""

from collections.abc import Sequence
from datetime import datetime

from raftsched.client.calls.part import ClientPart
from raftsched.client.messages import convert
from raftsched.client.messages.fields import (
    build,
    duration_value,
    enum_value,
    optional_time,
    set_time,
    time_value,
    within,
)
from raftsched.client.messages.names import key_fields
from raftsched.client.types import forecasts
from raftsched.client.types.queues import rates_value
from raftsched.client.types.values import JobSpec
from raftsched.v1 import forecast_pb2, job_pb2


class ForecastCalls(ClientPart):
    """The forecast methods of Client."""

    async def next_ticks(self, spec: JobSpec, *, after: datetime | None = None, count: int = 10) -> Sequence[datetime]:
        """Returns the next times at which a job would run, without jitter. Registers nothing.

        The times are computed as if the job were registered at `after` (default: now). `count` may be up to 1,000.
        Raises the errors that registering the job would raise.
        """
        return list((await self.preview(spec, after=after, count=count)).ticks)

    async def preview(
        self, spec: JobSpec, *, after: datetime | None = None, count: int = 10
    ) -> forecasts.SchedulePreview:
        """Works like `next_ticks`, and adds a description and the effects of clock changes and calendars."""
        with within("job"):
            job = convert.job_message(spec, self.namespace)
        request = build(job_pb2.PreviewScheduleRequest, job=job, count=count)
        if after is not None:
            set_time(request.after, after, "after")
        return _preview(await self._call(lambda stubs: stubs.jobs.PreviewSchedule, request))

    async def compare_schedules(
        self, old: JobSpec | int | str, new: JobSpec, *, after: datetime | None = None, count: int = 20
    ) -> forecasts.ScheduleComparison:
        """Returns the ticks that a change of schedule would keep, remove and add. Changes nothing.

        `old` is a spec, or the id or name of a registered job. The other arguments work as in `next_ticks`.
        """
        with within("new_job"):
            # If `old` is an id, send no default namespace, so that the node uses that job's namespace.
            new_job = convert.job_message(new, "" if isinstance(old, int) else self.namespace)
        if isinstance(old, JobSpec):
            with within("old_job"):
                subject = {"old_job": convert.job_message(old, self.namespace)}
        else:
            subject = key_fields(old, new_job.namespace, "job_")
        request = build(forecast_pb2.CompareSchedulesRequest, new_job=new_job, count=count, **subject)
        if after is not None:
            set_time(request.after, after, "after")
        response = await self._call(lambda stubs: stubs.forecast.CompareSchedules, request)
        ticks = tuple(
            forecasts.ComparedTick(time=time_value(tick.time), in_old=tick.in_old, in_new=tick.in_new)
            for tick in response.ticks
        )
        return forecasts.ScheduleComparison(
            ticks=ticks, old=_preview(response.old_preview), new=_preview(response.new_preview)
        )

    async def load(self, *, minutes: int = 60, linearizable: bool = False) -> forecasts.Load:
        """Returns the current backlog, and the number of runs due in each of the next `minutes`, up to 1,440."""
        request = build(forecast_pb2.GetLoadRequest, minutes=minutes, read=self._read(linearizable))
        response = await self._call(lambda stubs: stubs.forecast.GetLoad, request)
        return forecasts.Load(
            count_time=time_value(response.count_time),
            minutes=tuple(
                forecasts.LoadMinute(start_time=time_value(one.start_time), due=one.due) for one in response.minutes
            ),
            overdue=response.overdue,
            oldest_overdue_time=optional_time(response, "oldest_overdue_time"),
            estimated=response.estimated,
            ready=response.ready,
            running=response.running,
            rates=rates_value(response.rates),
        )

    async def clock_changes(
        self, *, days: int = 366, page_size: int = 1_000, linearizable: bool = False
    ) -> Sequence[forecasts.ClockChange]:
        """Returns the clock changes in the next `days`, up to 400, for the time zones of all cron jobs, by time."""
        request = build(
            forecast_pb2.ListClockChangesRequest, days=days, page_size=page_size, read=self._read(linearizable)
        )
        parts: dict[tuple[int, str], list[forecast_pb2.ClockChange]] = {}
        while True:
            page = await self._call(lambda stubs: stubs.forecast.ListClockChanges, request)
            for change in page.changes:
                parts.setdefault((change.time.seconds, change.time_zone), []).append(change)
            if not page.next_page_token:
                return [_clock_change(parts[place]) for place in sorted(parts)]
            request.page_token = page.next_page_token


def _preview(response: job_pb2.PreviewScheduleResponse) -> forecasts.SchedulePreview:
    return forecasts.SchedulePreview(
        description=response.description,
        ticks=tuple(map(time_value, response.ticks)),
        marks=tuple(map(_mark, response.marks)),
        marks_incomplete=response.marks_incomplete or not response.description,
    )


def _mark(mark: job_pb2.ScheduleMark) -> forecasts.ScheduleMark:
    return forecasts.ScheduleMark(
        kind=enum_value(forecasts.ScheduleMarkKind, job_pb2.ScheduleMarkKind.Name, mark.kind, "SCHEDULE_MARK_KIND_"),
        time=time_value(mark.time),
        count=mark.count,
        tick=optional_time(mark, "tick"),
        note=mark.note,
        cause=mark.cause,
    )


def _clock_change(parts: Sequence[forecast_pb2.ClockChange]) -> forecasts.ClockChange:
    """Merges the parts of one clock change that arrived on several pages."""
    return forecasts.ClockChange(
        time_zone=parts[0].time_zone,
        time=time_value(parts[0].time),
        shift=duration_value(parts[0].shift),
        note=parts[0].note,
        jobs=sum(part.jobs for part in parts),
        affected=tuple(
            forecasts.AffectedSchedule(
                expression=one.expression, description=one.description, jobs=one.jobs, mark=_mark(one.mark)
            )
            for part in parts
            for one in part.affected
        ),
    )
