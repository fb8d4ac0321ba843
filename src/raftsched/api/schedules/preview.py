"""Computes a schedule's coming ticks, for PreviewSchedule and CompareSchedules.

The job may be registered already, or only described in the request. A `Plan` is a schedule in a form that can enumerate
its ticks. A preview also has annotations (`ScheduleMark`) for the ticks that DST, exclusions or calendars affect.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import cast

from raftsched.api.calls.field_paths import within
from raftsched.api.jobs.convert import create_jobs_command
from raftsched.api.jobs.messages import optional_timestamp, timestamp
from raftsched.inputs.weekdays import check_weekdays
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS
from raftsched.model.plans import Plan
from raftsched.model.schedule_annotations import Annotation
from raftsched.state.queries.jobs import JobRecord
from raftsched.state.rules.occurrences.calendars import FindCalendar, calendar_finder, cron_schedule, or_empty
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.v1 import job_pb2

MAX_TICKS = 1_000
DEFAULT_TICKS = 10
MAX_MARK_DAYS = 400
# A search with `mark_days` examines at most this many ticks, at roughly 10 µs each, because open pages repeat it.
_MARKED_TICKS = 10_000
# A placeholder request id. The preview builds a create command to validate the job, but never submits it.
_UNUSED_KEY = "preview"
_NO_TICKS = "a job that depends on other jobs has no ticks to preview"


def preview_new(
    job: job_pb2.Job, after_ms: int, count: int, find: FindCalendar, mark_days: int = 0
) -> job_pb2.PreviewScheduleResponse:
    """Returns the first ticks that the job would have if it were created at `after_ms`.

    Raises the errors of a create.
    """
    return _from_registration(_new_plan(job, after_ms, find), after_ms, min(count, job.max_runs or count), mark_days)


def preview_changed(
    view: View, job: JobRecord, changed: job_pb2.Job, after_ms: int, count: int
) -> job_pb2.PreviewScheduleResponse:
    """Returns the ticks that a registered job would have after an update to `changed`.

    The job's past runs count towards `max_runs`. If an interval keeps its length, its ticks stay where they are, unless
    the update gives a start.
    """
    whole = job_pb2.Job(namespace=job.profile.namespace, name=job.row.name or None, handler=job.profile.handler)
    whole.MergeFrom(changed)
    plan = _new_plan(whole, after_ms, calendar_finder(view), job.schedule)
    count = min(count, runs_left(view, job.id, whole.max_runs))
    has_start = whole.interval.HasField("start") or whole.HasField("start_delay")
    if job.schedule is not None and 0 < job.schedule.every_ms == plan.every_ms and not has_start:
        return _response(plan, after_ms, replace(plan, first_ms=job.row.scheduled_for_ms).ticks(after_ms, count))
    return _from_registration(plan, after_ms, count)


def preview_registered(view: View, job: JobRecord, after_ms: int, count: int) -> job_pb2.PreviewScheduleResponse:
    """Returns the coming ticks of a registered job, whatever its state. Raises InvalidField for a dependent job."""
    if job.wait is not None:
        raise InvalidField(_NO_TICKS, field="job_id")
    plan = registered_plan(view, job)
    return _response(plan, after_ms, plan.ticks(after_ms, min(count, runs_left(view, job.id, job.profile.max_runs))))


def registered_plan(view: View, job: JobRecord) -> Plan:
    """Returns the Plan of a registered job without upstreams. An interval's Plan starts at the job's next tick."""
    return plan_of(job.schedule, job.row.scheduled_for_ms, or_empty(calendar_finder(view)))


def plan_of(schedule: command_pb2.Schedule | None, first_ms: int, find: FindCalendar) -> Plan:
    """Returns the Plan of a stored schedule. `schedule` is None for a one-off, and cron schedules ignore `first_ms`."""
    if schedule is None:
        return Plan(first_ms=first_ms)
    if schedule.every_ms:
        return Plan(first_ms=first_ms, every_ms=schedule.every_ms, end_ms=schedule.end_ms)
    return Plan(cron_schedule(schedule, find)[0])


def runs_left(view: View, job: int, max_runs: int) -> int:
    """Returns how many more runs `max_runs` allows, or a huge number if `max_runs` is 0."""
    if not max_runs:
        return keys.MAX_MS
    runs = view.get(view.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_RUNS))
    return max(0, max_runs - int.from_bytes(runs or b""))


def annotation_message(annotation: Annotation) -> job_pb2.ScheduleMark:
    return job_pb2.ScheduleMark(
        kind=cast("job_pb2.ScheduleMarkKind", annotation.kind),
        time=timestamp(annotation.time_ms),
        tick=optional_timestamp(annotation.tick_ms),
        note=annotation.note,
        cause=annotation.cause,
        count=annotation.count,
    )


def _new_plan(job: job_pb2.Job, now_ms: int, find: FindCalendar, stored: command_pb2.Schedule | None = None) -> Plan:
    with within("job"):
        check_weekdays(job.cron, stored)
    create = create_jobs_command(
        [job], _UNUSED_KEY, now_ms, batch=False, find_calendar=find, checks_weekdays=False
    ).create_jobs
    if job.HasField("dependencies"):
        raise InvalidField(_NO_TICKS, field="job.dependencies")
    schedule = command_pb2.Schedule.FromString(create.schedules[0].schedule) if create.schedules else None
    return plan_of(schedule, create.jobs[0].due_ms, find)


def _from_registration(plan: Plan, now_ms: int, count: int, mark_days: int = 0) -> job_pb2.PreviewScheduleResponse:
    """Previews a newly created job.

    Unlike a cron schedule, a one-off or interval may have a tick at `now_ms` itself.
    """
    if plan.cron is None and not plan.every_ms:
        return _response(plan, now_ms, [plan.first_ms])
    return _response(plan, now_ms, plan.ticks(now_ms if plan.cron else plan.first_ms - 1, count), mark_days)


def _response(
    plan: Plan, after_ms: int, ticks_ms: Sequence[int], mark_days: int = 0
) -> job_pb2.PreviewScheduleResponse:
    if mark_days:
        marks, is_complete = plan.marks(after_ms, after_ms + mark_days * DAY_MS, _MARKED_TICKS)
    else:
        marks, is_complete = plan.marks(after_ms, max(ticks_ms, default=after_ms))
    return job_pb2.PreviewScheduleResponse(
        ticks=map(timestamp, ticks_ms),
        description=plan.words,
        marks=map(annotation_message, marks),
        marks_incomplete=not is_complete,
    )
