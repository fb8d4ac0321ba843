"""Explains what a job did, or will do, on a given day or in a given minute, for `raftsched why --on`.

Failures come first in the result, then skipped and unfinished runs, then successes. If the job has no occurrence in the
period, the explanation says why not. A `Plan` here is the job's schedule in a form that can enumerate ticks.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import date, datetime, time, timedelta

from raftsched.api.explain.backfills import explain_backfill
from raftsched.api.explain.context import MAX_BLOCKING, ExplainContext, make_explanation
from raftsched.api.explain.jobs import explain_state
from raftsched.api.explain.occurrences import (
    backfill_remedy,
    explain_annotations,
    explain_occurrence,
    scheduled_since_ms,
)
from raftsched.api.explain.upstreams import open_instance_ms, unfinished_upstreams
from raftsched.api.schedules.preview import registered_plan, runs_left
from raftsched.model.errors import InvalidField
from raftsched.model.phrases import WEEKDAYS, counted
from raftsched.model.plans import Plan
from raftsched.model.transitions import ExecutionState
from raftsched.model.zones import LAST_YEAR, TICKS_END_MS, zone
from raftsched.state.queries.jobs import JobRecord
from raftsched.state.queries.occurrences import OccurrencePosition, OccurrenceRecord, list_occurrences
from raftsched.store import id_columns, rows
from raftsched.v1.explain_pb2 import Explanation

# Limits on the search: the number of occurrences in the period, and the pages of history that are read to reach it.
MAX_OCCURRENCES = 3_000
_MAX_PAGES = 3
# The check whether max_runs ends the job before a future tick enumerates at most this many ticks.
_MAX_TICKS = 10_000
_NEAR_DAYS = {"yesterday": -1, "today": 0, "tomorrow": 1}


@dataclass(frozen=True, slots=True)
class Period:
    """The time range from `start_ms` (inclusive) to `end_ms` (exclusive). `words` names it, as in "Sun 2026-12-20"."""

    start_ms: int
    end_ms: int
    words: str


def minute_period(ctx: ExplainContext, start_ms: int) -> Period:
    """Returns the minute that starts at `start_ms`. Raises InvalidField if it is out of range."""
    if not 0 <= start_ms < TICKS_END_MS:
        raise InvalidField(f"must lie in the years 1970 to {LAST_YEAR}", field="time")
    return Period(start_ms, start_ms + 60_000, ctx.at(start_ms))


def day_period(ctx: ExplainContext, text: str) -> Period:
    """Parses ExplainRequest.day, in the explanation's time zone. Raises InvalidField."""
    time_zone = zone(ctx.time_zone)
    day = _day(text.strip().lower(), datetime.fromtimestamp(ctx.now_ms // 1000, time_zone).date())
    if not 1970 < day.year <= LAST_YEAR:
        raise InvalidField(f"must lie in the years 1971 to {LAST_YEAR}", field="day")
    start_s, end_s = (int(datetime.combine(one, time(), time_zone).timestamp()) for one in (day, day + timedelta(1)))
    return Period(start_s * 1000, end_s * 1000, f"{WEEKDAYS[day.isoweekday() % 7]} {day}")


def _day(text: str, today: date) -> date:
    if text in _NEAR_DAYS:
        return today + timedelta(_NEAR_DAYS[text])
    for number, name in enumerate(map(str.lower, WEEKDAYS)):
        if text.removeprefix("last ") in (name, name[:3]):
            back = (today.isoweekday() - number) % 7
            return today - timedelta(back or (7 if text.startswith("last ") else 0))
    try:
        return date.fromisoformat(text)
    except ValueError:
        problem = "is not a day; write 2026-12-20, today, yesterday, tomorrow, or a weekday such as sunday"
        raise InvalidField(problem, field="day") from None


def explain_period(ctx: ExplainContext, job: JobRecord, period: Period) -> list[Explanation]:
    """Returns one or more explanations for the job in this period, the most serious first."""
    items, is_complete = _recorded(ctx, job, period)
    plan = _plan(ctx, job, has_begun=bool(job.row.last_execution or items)) if job.wait is None else None
    if plan and scheduled_since_ms(ctx, job) < period.start_ms and not _first_tick(plan, period, 0):
        # The schedule has no tick in the period. Consecutive skipped occurrences are stored as one range, which can
        # span the period without a tick inside it. Ignore such ranges.
        items = [item for item in items if item.count == 1]
    if plan:
        ran_ms = {item.scheduled_for_ms for item in items if item.execution}
        items = [item for item in items if not _is_backfilled(plan, period, item, ran_ms)]
    by_outcome: dict[tuple[int, int], list[OccurrenceRecord]] = {}
    for item in items:
        by_outcome.setdefault((item.execution.row.status if item.execution else 0, item.skipped), []).append(item)
    succeeded = by_outcome.pop((ExecutionState.SUCCEEDED, 0), [])
    failed = by_outcome.pop((ExecutionState.DEAD_LETTER, 0), [])
    found = [one for alike in (failed, *by_outcome.values()) for one in _explain_group(ctx, job, alike)]
    found += explain_backfill(ctx, job, period.start_ms, period.end_ms)
    if not is_complete:
        summary = f"{ctx.job(job.id)} has too many runs to search all of {period.words}"
        found.append(
            make_explanation("NO_RECORD", summary, "list its occurrences instead", f"job occurrences {job.id}")
        )
    good = _explain_group(ctx, job, succeeded)
    if plan is None:
        instance_ms = open_instance_ms(ctx, job, period.end_ms)
        if instance_ms and instance_ms >= period.start_ms:
            is_blocked = job.row.state == rows.JOB_BLOCKED
            found += [unfinished_upstreams(ctx, job, instance_ms)] if is_blocked else explain_state(ctx, job)
    else:
        good += explain_annotations(ctx, job, plan, period.start_ms - 1, period.end_ms - 1)
        if tick_ms := _unfired_tick(job, plan, period, items):
            (found if tick_ms <= ctx.now_ms else good).extend(_unfired(ctx, job, plan, tick_ms))
    return found + good or _without_record(ctx, job, plan, period)


def has_records(ctx: ExplainContext, job: JobRecord, period: Period) -> bool:
    """Whether the job has an occurrence in the period that was run, queued or skipped."""
    return bool(_recorded(ctx, job, period)[0])


def _recorded(ctx: ExplainContext, job: JobRecord, period: Period) -> tuple[list[OccurrenceRecord], bool]:
    """Returns the job's occurrences in the period, newest first, and whether the search found all of them."""
    items: list[OccurrenceRecord] = []
    position = OccurrencePosition(period.end_ms, job.row.last_execution)
    for _ in range(_MAX_PAGES):
        page = list_occurrences(ctx.view, job.id, start_ms=period.start_ms, position=position, limit=MAX_OCCURRENCES)
        items += page.items
        if page.next is None or len(items) >= MAX_OCCURRENCES:
            return items, page.next is None
        position = page.next
    return items, False


def _explain_group(ctx: ExplainContext, job: JobRecord, items: Sequence[OccurrenceRecord]) -> list[Explanation]:
    """Explains the newest of several occurrences with the same outcome, and adds the number of the others."""
    found = explain_occurrence(ctx, job, items[0]) if items else []
    if others := sum(item.count for item in items[1:]):
        found[0].summary = f"{found[0].summary.removesuffix('.')} (and {counted(others, 'earlier run')} likewise)."
    return found


def _is_backfilled(plan: Plan, period: Period, item: OccurrenceRecord, ran_ms: set[int]) -> bool:
    """Whether `item` is a range of skipped ticks, and backfills have since run all of its ticks in the period."""
    if item.count == 1:
        return False
    after_ms, until_ms = max(item.scheduled_for_ms, period.start_ms) - 1, min(item.last_ms, period.end_ms - 1)
    if _first_tick(plan, period, after_ms) not in ran_ms:
        return False
    return ran_ms.issuperset(plan.ticks(after_ms, len(ran_ms) + 1, until_ms))


def _plan(ctx: ExplainContext, job: JobRecord, *, has_begun: bool) -> Plan:
    """Returns the job's schedule.

    An interval's start is not stored, so its Plan normally begins at the job's next tick. With `has_begun`, which says
    that the job has had occurrences, the Plan also includes all earlier ticks at the same spacing.
    """
    plan = registered_plan(ctx.view, job)
    return replace(plan, first_ms=plan.first_ms % plan.every_ms) if plan.every_ms and has_begun else plan


def _first_tick(plan: Plan, period: Period, after_ms: int) -> int | None:
    return next(iter(plan.ticks(max(after_ms, period.start_ms - 1), 1, period.end_ms - 1)), None)


def _unfired_tick(job: JobRecord, plan: Plan, period: Period, items: Sequence[OccurrenceRecord]) -> int | None:
    """Returns the first tick in the period that the job has not fired yet, or None."""
    next_ms = job.row.scheduled_for_ms
    is_recorded = any(item.scheduled_for_ms <= next_ms <= item.last_ms for item in items)
    return _first_tick(plan, period, next_ms if is_recorded else next_ms - 1)


def _unfired(ctx: ExplainContext, job: JobRecord, plan: Plan, tick_ms: int) -> list[Explanation]:
    if not job.waits or tick_ms <= ctx.now_ms:
        return explain_state(ctx, job)
    name, left = ctx.job(job.id), runs_left(ctx.view, job.id, job.profile.max_runs)
    if left <= _MAX_TICKS and tick_ms not in plan.ticks(job.row.scheduled_for_ms - 1, left, tick_ms):
        return [
            make_explanation("COMPLETED", f"{name} has only {counted(left, 'run')} left", "raise the job's max_runs")
        ]
    return [make_explanation("NOT_DUE", f"{name} is scheduled for {ctx.ahead(tick_ms)}", until_ms=tick_ms)]


def _without_record(ctx: ExplainContext, job: JobRecord, plan: Plan | None, period: Period) -> list[Explanation]:
    """Explains why the job has no recorded occurrence in the period."""
    name, since_ms, created_ms = ctx.job(job.id), scheduled_since_ms(ctx, job), job.row.created_ms
    absent = f"{name} has no run on record for {period.words}"
    if plan and _first_tick(plan, period, since_ms):
        summary = f"{absent}, although its schedule has a tick then"
        return [make_explanation("NO_RECORD", summary, "a longer retention keeps more history", f"job get {job.id}")]
    if created_ms >= period.end_ms or (created_ms >= period.start_ms and plan and _first_tick(plan, period, 0)):
        summary = f"{name} was not created until {ctx.at(created_ms)}"
        if plan and plan.cron and not _first_tick(plan, period, 0):
            return [make_explanation("NOT_CREATED_YET", summary), _not_scheduled(ctx, job, plan, period)]
        return [make_explanation("NOT_CREATED_YET", summary, backfill_remedy(ctx, job))]
    if since_ms > max(created_ms, period.start_ms):
        summary = f"{absent}, and had another schedule until {ctx.at(since_ms)}"
        return [
            make_explanation("SCHEDULE_CHANGED", summary, "the audit trail shows the change", f"audit --job {job.id}")
        ]
    if plan:
        return [_not_scheduled(ctx, job, plan, period)]
    assert job.wait is not None
    upstreams = id_columns.unpack_ids(job.wait.upstreams)
    summary = f"{absent}, and runs only after {ctx.jobs(upstreams)}"
    day = datetime.fromtimestamp(period.start_ms // 1000, zone(ctx.time_zone)).date()
    command = ctx.details_command(upstreams[0], options=f"--on {day} --tz {ctx.time_zone}")
    found = make_explanation(
        "NO_RECORD", summary, "ask about its upstreams", command, blocking_job_ids=upstreams[:MAX_BLOCKING]
    )
    return [found] if job.wait.recurring else [*explain_state(ctx, job), found]


def _not_scheduled(ctx: ExplainContext, job: JobRecord, plan: Plan, period: Period) -> Explanation:
    summary = f"{ctx.job(job.id)} has no tick on {period.words}, because it runs {plan.words}"
    return make_explanation(
        "NOT_SCHEDULED", summary, ctx.remedy_if_live(job.id, "change the schedule, or trigger the job")
    )
