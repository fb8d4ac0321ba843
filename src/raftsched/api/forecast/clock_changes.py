"""Lists the upcoming UTC offset changes (usually DST) in the time zones of stored schedules.

Each change comes with the number of jobs in that zone, and the ticks that it moves, skips or repeats. This implements
ListClockChanges.
"""

from raftsched.api.jobs.messages import duration, timestamp
from raftsched.api.schedules.preview import annotation_message
from raftsched.internal.v1 import command_pb2
from raftsched.model.phrases import sentence
from raftsched.model.schedule_annotations import change_words, clock_change_annotations, clock_changes
from raftsched.model.schedule_words import cron_words
from raftsched.model.zones import OffsetPeriod
from raftsched.state.memory.interned_ids import ID_SPACE
from raftsched.state.rules.occurrences.calendars import calendar_finder, cron_schedule
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.v1 import forecast_pb2

# The work budget of one page. Each schedule, each affected tick and each ten bytes of the response cost one unit.
MAX_WORK = 20_000


def list_clock_changes(
    view: View, after_ms: int, until_ms: int, *, first: int, limit: int
) -> tuple[list[forecast_pb2.ClockChange], int | None]:
    """Returns one page of clock changes, and the schedule id at which the next page starts (None after the last page).

    The page starts at the schedule with id `first`, and covers up to `limit` schedules whose zone has a change.
    """
    found: dict[tuple[int, str], forecast_pb2.ClockChange] = {}
    cursor, work, following = view.cursor(view.tables.schedules), 0, None
    for key, value in cursor.iternext() if cursor.set_range(keys.pack_small_id(min(first, ID_SPACE - 1))) else ():
        if not limit or work >= MAX_WORK:
            following = keys.unpack_small_id(key)
            break
        work += 1
        (jobs,), stored = rows.SCHEDULE.unpack_from(value), command_pb2.Schedule.FromString(value[rows.SCHEDULE.size :])
        if not jobs or stored.time_zone in ("", "UTC"):
            continue
        from_ms, to_ms = max(after_ms, stored.start_ms), min(until_ms, stored.end_ms or until_ms)
        changes = list(clock_changes(stored.time_zone, from_ms, to_ms))
        limit -= bool(changes)
        for change in changes:
            schedule, _ = cron_schedule(stored, calendar_finder(view))
            place = change.start_s, stored.time_zone
            if place not in found:
                found[place] = _message(change, stored.time_zone)
            found[place].jobs += jobs
            for mark in clock_change_annotations(schedule, change):
                affected = found[place].affected.add(
                    expression=stored.expression,
                    description=cron_words(schedule),
                    jobs=jobs,
                    mark=annotation_message(mark),
                )
                work += mark.count + affected.ByteSize() // 10
    return [found[place] for place in sorted(found)], following


def _message(change: OffsetPeriod, time_zone: str) -> forecast_pb2.ClockChange:
    return forecast_pb2.ClockChange(
        time_zone=time_zone,
        time=timestamp(change.start_s * 1000),
        shift=duration((change.offset_s - change.offset_before_s) * 1000),
        note=sentence(change_words(change)),
    )
