"""Adds the ticks that calendars have excluded to a page of ListOccurrences, as skipped occurrences.

A calendar is a set of days or time windows, such as holidays, in which a cron job does not run. Excluded ticks are not
stored, because they are removed before a schedule's ticks reach the state machine. They are computed on each read from
the job's current schedule and the calendars as they are now, back to the time when the job got that schedule.
"""

from collections.abc import Sequence
from itertools import groupby

from raftsched.inputs.timing import ticks_per_day
from raftsched.model.calendar_exclusions import excluded_by_calendars, may_exclude
from raftsched.model.cron import parse_cron
from raftsched.model.limits import DAY_MS
from raftsched.state.queries.jobs import JobRecord
from raftsched.state.queries.occurrences import OccurrencePage, OccurrencePosition, OccurrenceRecord, range_over
from raftsched.state.rules.occurrences.calendars import calendar_finder, cron_schedule, or_empty
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.v1 import execution_pb2

# Ticks are evaluated a day at a time, or an hour at a time for a schedule with more than this many ticks a day. A page
# ends once this many have been evaluated. Each tick takes about 10 µs.
MAX_TICKS = 2_500
_HOUR_MS = DAY_MS // 24


def uses_excluding_calendars(job: JobRecord) -> bool:
    return job.schedule is not None and bool(job.schedule.calendars)


def with_excluded_ticks(
    view: View, job: JobRecord, page: OccurrencePage, position: OccurrencePosition, start_ms: int, limit: int
) -> OccurrencePage:
    """Returns `page` with the excluded ticks merged in. Consecutive excluded ticks form one range.

    `position` is where the page began. The result may end earlier than `page`, to stay within `limit` items and
    MAX_TICKS.
    """
    assert job.schedule is not None
    # The calendars of a job that has ended may have been deleted. Treat those as empty.
    schedule, _ = cron_schedule(job.schedule, or_empty(calendar_finder(view)))
    since = view.get(view.tables.extras, keys.extra(keys.pack_id(job.id), keys.EXTRA_SCHEDULED_SINCE))
    since_ms = keys.unpack_id(since) if since is not None else job.row.created_ms
    until_ms = min(position.before_ms, view.state().now_ms + 1, _ticks_end_ms(job))
    from_ms = max(start_ms, since_ms + 1)
    if page.next is not None:
        # Pages go back in time, and consecutive skipped ticks are stored as one range. A range that crosses this page's
        # oldest time is listed on a later page, so add only the ticks that are newer than that range.
        spanning = range_over(view, keys.pack_id(job.id), page.next.before_ms)
        from_ms = max(from_ms, spanning.last_ms + 1 if spanning else page.next.before_ms)
    ticks_ms: list[int] = []
    reached_ms = until_ms
    evaluated, each_day = 0, ticks_per_day(job.schedule)
    each_hour = sum(len(parse_cron(expression).seconds_of_hour) for expression in schedule.expressions)
    stride_ms, each_stride = (DAY_MS, each_day) if each_day <= MAX_TICKS else (_HOUR_MS, each_hour)
    while reached_ms > from_ms and evaluated < MAX_TICKS:
        is_near = may_exclude(schedule, reached_ms - DAY_MS, reached_ms)
        before_ms, reached_ms = reached_ms, max(from_ms, reached_ms - (stride_ms if is_near else DAY_MS))
        if is_near and may_exclude(schedule, reached_ms, before_ms):
            evaluated += each_stride
            ticks_ms = [*excluded_by_calendars(schedule, reached_ms, before_ms), *ticks_ms]
    items = _merged(page.items, ticks_ms)
    following = page.next
    if reached_ms > from_ms:
        items = [item for item in items if item.scheduled_for_ms >= reached_ms]
        following = OccurrencePosition(reached_ms, position.execution)
    if len(items) > limit:
        # Two items can have the same time: a skipped range and the backfilled run of its first tick. If the page ends
        # between them, the next page must start at that time again, or the second item would be lost.
        before_ms = max(items[limit - 1].scheduled_for_ms, items[limit].scheduled_for_ms + 1)
        items, following = items[:limit], OccurrencePosition(before_ms, position.execution)
    return OccurrencePage(items, following)


def _ticks_end_ms(job: JobRecord) -> int:
    """Returns the time from which the job has no ticks to report, or MAX_MS for an active job.

    For a paused job this is the start of the pause, because the ticks during a pause are recorded only when it is
    resumed.
    """
    if job.row.state == rows.JOB_CANCELLED:
        return job.row.cancelled_ms
    if job.row.state == rows.JOB_COMPLETED:
        return job.row.scheduled_for_ms + 1
    return job.paused_ms or keys.MAX_MS


def _merged(items: Sequence[OccurrenceRecord], ticks_ms: Sequence[int]) -> list[OccurrenceRecord]:
    """Merges excluded ticks into `items`, newest first. Omits any tick that an item already covers."""
    covered = [(item.scheduled_for_ms, item.last_ms) for item in reversed(items)]
    found: list[tuple[int, int]] = []
    at = 0
    for tick_ms in ticks_ms:
        while at < len(covered) and covered[at][1] < tick_ms:
            at += 1
        if at == len(covered) or tick_ms < covered[at][0]:
            found.append((at, tick_ms))
    ranges = []
    for _, group in groupby(found, key=lambda one: one[0]):
        times_ms = [tick_ms for _, tick_ms in group]
        skipped = execution_pb2.SKIP_REASON_CALENDAR
        ranges.append(OccurrenceRecord(times_ms[0], times_ms[-1], len(times_ms), skipped=skipped))
    return sorted([*items, *ranges], key=lambda item: -item.scheduled_for_ms)
