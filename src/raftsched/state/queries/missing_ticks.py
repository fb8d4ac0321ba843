"""Finds cron jobs whose past ticks have not been computed yet, as happens after a long outage.

The state machine knows only the ticks that the leader has precomputed. Until it has a job's ticks up to the present, it
cannot run them or record them as skipped.
"""

from collections.abc import Iterable

from raftsched.internal.v1 import command_pb2
from raftsched.store import keys, rows
from raftsched.store.cursors import seek_before
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.meta import meta_keys, meta_rows

_LIVE = (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_PAUSED)


def short_schedules(view: View, jobs: Iterable[int], now_ms: int) -> dict[int, int]:
    """Maps each of the jobs' schedules whose computed ticks end before `now_ms` to the time at which they end.

    A schedule is omitted if its very last tick has been computed, since none of its ticks is then missing.
    """
    short: dict[int, int] = {}
    for _, row in _recurring(view, jobs):
        table = view.get(view.tables.meta, meta_keys.meta_tick_table(row.schedule))
        if table is not None and not meta_rows.TickTableRow.unpack(table).is_final:
            known_ms = max(row.scheduled_for_ms, _last_tick_ms(view, row.schedule))
            if known_ms < short.get(row.schedule, now_ms):
                short[row.schedule] = known_ms
    return short


def find_schedule(view: View, schedule: int) -> command_pb2.Schedule | None:
    """Returns the schedule with this interned id; None if it was unused and has been removed."""
    stored = view.get(view.tables.schedules, keys.pack_small_id(schedule))
    return command_pb2.Schedule.FromString(stored[rows.SCHEDULE.size :]) if stored is not None else None


def awaits_stamp(view: View, jobs: Iterable[int], now_ms: int) -> bool:
    """Whether any of the jobs ran out of ticks before `now_ms`, and is about to get its next one from new ticks."""
    return any(
        row.scheduled_for_ms < now_ms
        and view.get(view.tables.meta, meta_keys.meta_stamping(row.schedule)) is not None
        and view.get(view.tables.awaiting_ticks, keys.awaiting_ticks(row.schedule, job)) is not None
        for job, row in _recurring(view, jobs)
    )


def _recurring(view: View, jobs: Iterable[int]) -> list[tuple[int, rows.JobRow]]:
    return [
        (keys.unpack_id(packed_job), rows.JobRow.unpack(job_row))
        for packed_job, job_row in job_table.get_many(view, [keys.pack_id(job) for job in jobs])
        if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE and job_row[rows.JOB_STATE] in _LIVE
    ]


def _last_tick_ms(view: View, schedule: int) -> int:
    cursor = view.cursor(view.tables.ticks)
    if not seek_before(cursor, keys.tick(schedule + 1, 0)):
        return 0
    owner, tick_ms = keys.unpack_tick(cursor.key())
    return tick_ms if owner == schedule else 0
