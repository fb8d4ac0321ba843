"""Validates jitter in mode AROUND, which can move a run to before its tick as well as after it.

Such a jitter may be at most half the shortest gap between two ticks. The *window* of a tick, the time range in which
its run may be due, then does not overlap the next tick's window. If windows overlapped, several ticks could be due at
once when a job is created or its jitter changes, and a run's time would not identify its tick.
"""

from raftsched.inputs.timing import check_jitter_around, schedule_of_cron
from raftsched.internal.v1 import command_pb2
from raftsched.model.schedule import initial_ticks
from raftsched.state.rules.occurrences.calendars import FindCalendar, cron_schedule
from raftsched.v1 import job_pb2

AROUND = job_pb2.JITTER_MODE_AROUND


def check_window(job: job_pb2.Job, schedule: command_pb2.NewSchedule, now_ms: int) -> None:
    """Raises InvalidField if the job's jitter is more than half the shortest gap between the schedule's
    coming ticks.
    """
    every_ms = command_pb2.Schedule.FromString(schedule.schedule).every_ms
    check_jitter_around(job, [0, every_ms] if every_ms else [one for one in schedule.ticks_ms if one > now_ms])


def check_new_window(job: job_pb2.Job, namespace: str, now_ms: int, find: FindCalendar) -> None:
    """Like `check_window`, for an update that changes the jitter but keeps the cron schedule."""
    value, _ = cron_schedule(schedule_of_cron(job, namespace, now_ms), find)
    check_jitter_around(job, initial_ticks(value, now_ms).ticks_ms)
