"""Validates jitter in mode AROUND, which can move a run to before its tick as well as after it.

Such a jitter may be at most half the shortest gap between two ticks. The *window* of a tick, the time range in which
its run may be due, then does not overlap the next tick's window. If windows overlapped, several ticks could be due at
once when a job is created or its jitter changes, and a run's time would not identify its tick.
"""

from collections.abc import Sequence
from itertools import pairwise

from raftsched.api.schedules.recurrence import schedule_of_cron
from raftsched.inputs import validate
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.schedule import initial_ticks
from raftsched.state.rules.occurrences.calendars import FindCalendar, cron_schedule
from raftsched.v1 import job_pb2

AROUND = job_pb2.JITTER_MODE_AROUND


def check_window(job: job_pb2.Job, schedule: command_pb2.NewSchedule, now_ms: int) -> None:
    """Raises InvalidField if the job's jitter is more than half the shortest gap between the schedule's
    coming ticks.
    """
    every_ms = command_pb2.Schedule.FromString(schedule.schedule).every_ms
    _check_gap(job, every_ms or _shortest_gap_ms([tick_ms for tick_ms in schedule.ticks_ms if tick_ms > now_ms]))


def check_new_window(job: job_pb2.Job, namespace: str, now_ms: int, find: FindCalendar) -> None:
    """Like `check_window`, for an update that changes the jitter but keeps the cron schedule."""
    value, _ = cron_schedule(schedule_of_cron(job, namespace, now_ms), find)
    _check_gap(job, _shortest_gap_ms(initial_ticks(value, now_ms).ticks_ms))


def _check_gap(job: job_pb2.Job, gap_ms: int | None) -> None:
    jitter_ms = validate.milliseconds(job.jitter)
    if gap_ms is not None and 2 * jitter_ms > gap_ms:
        raise InvalidField(
            f"{validate.duration_text(jitter_ms)} is more than half the time between two ticks, which is"
            f" {validate.duration_text(gap_ms)} at the least; shorten it, or use jitter_mode AFTER",
            field="jitter",
        )


def _shortest_gap_ms(ticks_ms: Sequence[int]) -> int | None:
    """Returns the shortest gap between consecutive ticks, or None if there are fewer than two ticks."""
    return min((after_ms - before_ms for before_ms, after_ms in pairwise(ticks_ms)), default=None)
