"""Computes a schedule preview locally, in the same form that the cluster's API returns.

`schedule next` and `schedule compare` use it to work without a cluster.
"""

from collections.abc import Sequence
from datetime import UTC, datetime

from raftsched.client import ScheduleMark, ScheduleMarkKind, SchedulePreview
from raftsched.common.escapes import escape_controls
from raftsched.model.cron_input import every_ms
from raftsched.model.plans import Plan
from raftsched.model.recurrence import CronSchedule


def local_plan(wanted: CronSchedule, after_ms: int) -> Plan:
    """Returns the schedule as a Plan, the form from which ticks are computed.

    An interval (@every) counts from `after_ms`.
    """
    is_alone = len(wanted.expressions) == 1 and not (wanted.exclude or wanted.calendars or wanted.start_ms)
    if is_alone and (length_ms := every_ms(wanted.expressions[0])) is not None:
        return Plan(first_ms=after_ms + length_ms, every_ms=length_ms, end_ms=wanted.end_ms or 0)
    return Plan(wanted)


def local_preview(plan: Plan, after_ms: int, ticks_ms: Sequence[int]) -> SchedulePreview:
    """Builds the preview for `ticks_ms`, with annotations for the ticks that were moved or excluded, as by a clock
    change or a calendar.
    """
    marks, is_complete = plan.marks(after_ms, max(ticks_ms, default=after_ms))
    return SchedulePreview(
        description=plan.words,
        ticks=tuple(map(instant, ticks_ms)),
        marks=tuple(
            ScheduleMark(
                kind=ScheduleMarkKind(mark.kind.name),
                time=instant(mark.time_ms),
                count=mark.count,
                tick=None if mark.tick_ms is None else instant(mark.tick_ms),
                note=mark.note,
                cause=mark.cause,
            )
            for mark in marks
        ),
        marks_incomplete=not is_complete,
    )


def preview_notes(preview: SchedulePreview, subject: str) -> str:
    """Returns the schedule's description, and a line for each annotation about a moved or excluded tick."""
    more = ["More ticks may be moved or excluded."] if preview.marks_incomplete else []
    lines = [f"{subject} runs {preview.description}.", *(mark.note for mark in preview.marks), *more]
    return escape_controls("\n  ".join(lines))


def instant(time_ms: int) -> datetime:
    """Converts milliseconds since the epoch to a datetime in UTC."""
    return datetime.fromtimestamp(time_ms / 1000, UTC)
