"""How level 7 decides about the save of a named schedule.

* A schedule that has reached `max_runs` counts from zero if its ticks change, or if the limit is raised. Another time
  zone for the same expressions does not count as a change of its ticks.
* A single date that was already past at the save does not run, if the schedule has run before or has finished. Nor does
  one up to its last run, however long the save has waited.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import CLOCK_SKEW_MS
from raftsched.model.recurrence import days_of_interval
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands.named_schedules.saving import Rules, Save, raises_limit, stored_schedule
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows

# The search for a schedule's last run passes over this many cancelled ones.
_MAX_CANCELLED_RUNS = 10


def _begins_course(context: ApplyContext, one: Save) -> bool:
    stored, keeps_local_start = stored_schedule(context, one.job_row), one.before.times.start == one.wanted.start
    changes_only_zone = _changes_only_zone(stored, one.wanted.new_schedule, keeps_local_start=keeps_local_start)
    return raises_limit(context, one) or not changes_only_zone


def _changes_only_zone(
    stored: command_pb2.Schedule | None, new: command_pb2.Schedule | None, *, keeps_local_start: bool
) -> bool:
    """A start and an end may differ too, because an application derives them from local times."""
    if stored is None or new is None or stored.time_zone == new.time_zone:
        return False
    if days_of_interval(new.expression) and not (keeps_local_start or stored.start_ms == new.start_ms):
        # The start gives an interval its days and its time of day.
        return False
    moved = command_pb2.Schedule()
    moved.CopyFrom(stored)
    moved.time_zone, moved.start_ms, moved.end_ms = new.time_zone, new.start_ms, new.end_ms
    return moved == new


def _is_stale(context: ApplyContext, one: Save) -> bool:
    """Whether a schedule that has run gets a date that was past at the save, or is no later than its last run.

    A run that was cancelled before any worker got it does not count.
    """
    job_row, date_ms, age_ms = one.job_row, one.wanted.due_ms, one.wanted.age_ms
    if date_ms > context.now_ms:
        return False
    is_past, execution_key = date_ms < context.now_ms - age_ms - CLOCK_SKEW_MS, job_row[rows.JOB_LAST_EXECUTION]
    for _ in range(_MAX_CANCELLED_RUNS):
        if (execution_row := context.executions.get(execution_key)) is None:
            break
        last = rows.ExecutionRow.unpack(execution_row)
        if last.token or last.status != ExecutionState.CANCELLED:
            return is_past or date_ms <= last.scheduled_for_ms
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    return is_past and (execution_key != keys.NO_EXECUTION or job_row[rows.JOB_STATE] == rows.JOB_COMPLETED)


RULES = Rules(raises_limit, _begins_course, _is_stale)
