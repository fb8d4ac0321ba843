"""The options that define a job's schedule, their conversion to JobSpec fields, and the formatting of schedules."""

from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import click

from raftsched.cli.option_groups import option_group
from raftsched.cli.parsing.input_warnings import warn_about_months
from raftsched.cli.parsing.times import parse_moment_ms
from raftsched.cli.parsing.values import DURATION, ZONE, Keyword, wall_clock_ms
from raftsched.cli.printing.output import duration_ms
from raftsched.client import CalendarRule, CalendarUse, FoldPolicy, GapPolicy, Job
from raftsched.model.durations import format_duration

GAPS = ("shift", "skip")
FOLDS = ("first", "last", "both")
_RULES = {"exclude": CalendarRule.EXCLUDE, "next-open-day": CalendarRule.NEXT_OPEN_DAY}


def checked_expressions(_context: click.Context, _option: click.Parameter, texts: tuple[str, ...]) -> tuple[str, ...]:
    """Warns about ambiguous cron expressions. This is the click callback of the parameters that take them."""
    warn_about_months(texts)
    return texts


EXCLUDE = click.option(
    "--exclude",
    multiple=True,
    callback=checked_expressions,
    metavar="EXPRESSION",
    help="Exclude the times of this cron expression; repeat for several.",
)
GAP = click.option(
    "--gap",
    type=Keyword(GAPS),
    help="Shift or skip a run whose time a daylight saving change leaves out.  [default: shift]",
)
FOLD = click.option(
    "--fold",
    type=Keyword(FOLDS),
    help="If a daylight saving change repeats a run's time: use the first, the last or both.  [default: first]",
)

# The options that `schedule_fields` reads.
schedule_options = option_group(
    click.option(
        "--cron",
        multiple=True,
        callback=checked_expressions,
        metavar="EXPRESSION",
        help="Run on this cron schedule: five fields, or six with seconds first; repeat for several.",
    ),
    click.option("--every", type=DURATION, metavar="DURATION", help="Run at this interval, counted from --start."),
    click.option(
        "--start",
        metavar="TIME",
        help="Begin the schedule at this time. With --every, intervals count from it.  [default: now]",
    ),
    click.option("--end", metavar="TIME", help="End the schedule just before this time."),
    EXCLUDE,
    GAP,
    FOLD,
    click.option(
        "--calendar",
        "calendars",
        multiple=True,
        metavar="NAME[:RULE]",
        help="Calendar for --cron, not for intervals. RULE is exclude (the default) or next-open-day. Repeat for "
        "several.",
    ),
    click.option(
        "--tz",
        type=ZONE,
        metavar="ZONE",
        help="Time zone of times without an offset, of --cron, and of whole days of --every that have a --start.  "
        "[default for --cron: UTC]",
    ),
)


def schedule_fields(options: dict[str, Any]) -> dict[str, Any]:
    """Returns the JobSpec fields that define a recurring schedule. Raises UsageError and BadParameter."""
    tz: ZoneInfo | None = options["tz"]
    crons = options["cron"]
    is_interval = any(text.lstrip().lower().startswith(("@every", "rate")) for text in crons)
    for name, flag in (("exclude", "--exclude"), ("gap", "--gap"), ("fold", "--fold"), ("calendars", "--calendar")):
        if options[name] and (not crons or is_interval):
            raise click.UsageError(
                f"{flag} belongs to --cron with an expression such as '0 9 * * *', not to an interval (--every, @every)"
            )
    for name in ("start", "end"):
        if options[name] is not None and not crons and options["every"] is None:
            raise click.UsageError(f"--{name} belongs to --cron or --every")
    if tz is not None and not crons and all(options[name] is None for name in ("run_at", "start", "end")):
        raise click.UsageError("--tz belongs to --cron, or to times without offset (--run-at, --start, --end)")
    every = timedelta(milliseconds=options["every"]) if options["every"] is not None else None
    start = time_or_delay(options["start"], tz, "--start") if options["start"] is not None else None
    is_local = tz is not None and isinstance(start, datetime) and keeps_local_time(every, tz.key)
    return {
        "cron": crons[0] if crons else None,
        "more_crons": crons[1:],
        "time_zone": tz.key if tz and (crons or is_local) else "",
        "every": every,
        "start": start,
        "end": time_or_delay(options["end"], tz, "--end") if options["end"] is not None else None,
        "exclude": options["exclude"],
        "gap": GapPolicy((options["gap"] or "unspecified").upper()),
        "fold": FoldPolicy((options["fold"] or "unspecified").upper()),
        "calendars": [calendar_option(text) for text in options["calendars"]],
    }


def keeps_local_time(every: timedelta | None, zone: str) -> bool:
    """Whether an interval that starts at a named time takes this zone, instead of only reading its start in it."""
    return bool(every and not every % timedelta(days=1)) and zone not in ("", "UTC")


def parse_time_option(text: str, tz: ZoneInfo | None, flag: str) -> datetime:
    """Parses the value of the time option `flag` to a datetime in UTC. Raises BadParameter."""
    try:
        moment_ms = parse_moment_ms(text, tz, wall_clock_ms())
        return datetime.fromtimestamp(moment_ms / 1000, UTC)
    except (ValueError, OverflowError) as error:
        raise click.BadParameter(str(error), param_hint=f"'{flag}'") from None


def time_or_delay(text: str, tz: ZoneInfo | None, flag: str) -> datetime | timedelta:
    """Like `parse_time_or_delay`, for an option. Raises BadParameter."""
    try:
        return parse_time_or_delay(text, tz, past_is_now=flag == "--run-at")
    except (ValueError, OverflowError) as error:
        raise click.BadParameter(str(error), param_hint=f"'{flag}'") from None


def parse_time_or_delay(
    text: str, tz: ZoneInfo | None, zone_option: str = "--tz", *, past_is_now: bool = False
) -> datetime | timedelta:
    """Parses a time. An offset from now, such as "in 5m", is returned as a delay. Any other time, also "tomorrow 9am",
    is returned as a datetime.

    With a delay, a repeated command sends the same request. A computed time would differ, and the cluster refuses a
    request id that is reused for a different request. An offset into the past, such as "2h ago", is a delay of zero
    with `past_is_now`, and otherwise a datetime. Raises ValueError.
    """
    now_ms = wall_clock_ms()
    moment_ms = parse_moment_ms(text, tz, now_ms, zone_option)
    if (past_is_now or moment_ms >= now_ms) and parse_moment_ms(text, tz, now_ms + 1) == moment_ms + 1:
        return timedelta(milliseconds=max(0, moment_ms - now_ms))
    return datetime.fromtimestamp(moment_ms / 1000, UTC)


def calendar_option(text: str) -> CalendarUse:
    """Parses the value of --calendar. Raises BadParameter."""
    try:
        return parse_calendar_use(text)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="'--calendar'") from None


def parse_calendar_use(text: str) -> CalendarUse:
    """Parses a reference to a calendar, NAME[:RULE]. Raises ValueError."""
    name, colon, rule = text.rpartition(":")
    if not colon:
        return CalendarUse(text)
    if rule not in _RULES:
        raise ValueError(f"{rule!r} is not exclude or next-open-day")
    return CalendarUse(name, _RULES[rule])


def schedule_text(job: Job) -> str:
    """Returns a short description of a job's schedule, such as "every 5m"."""
    if job.cron is not None:
        return f"{', '.join((job.cron, *job.more_crons))} ({job.time_zone or 'UTC'})"
    if job.every is not None:
        return f"every {format_duration(duration_ms(job.every))}"
    if job.depends_on:
        return f"after {len(job.depends_on)} job{'s' if len(job.depends_on) > 1 else ''}"
    return "once"


def schedule_summary(job: Job) -> str:
    """Returns a job's schedule with the names of its calendars, for a cell of a table."""
    return ", ".join((schedule_text(job), *(f"calendar {use.calendar}" for use in job.calendars)))


def schedule_facts(job: Job) -> list[tuple[str, Any]]:
    """Returns the details of a job's schedule, as labels and values for `job get`."""
    uses = [f"{use.calendar}:{use.rule.lower().replace('_', '-')}" for use in job.calendars]
    return [
        ("start", job.start),
        ("end", job.end),
        ("excluded", ", ".join(job.exclude) or None),
        ("gap", job.gap.lower() if job.cron is not None else None),
        ("fold", job.fold.lower() if job.cron is not None else None),
        ("calendars", ", ".join(uses) or None),
    ]
