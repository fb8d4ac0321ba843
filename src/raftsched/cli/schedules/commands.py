"""`raftsched schedule next`: prints a cron schedule's upcoming ticks, and how daylight saving changes affect them.

The ticks are computed locally, without a cluster.
"""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import click

from raftsched.cli.calendars.file import read_calendar, text_options
from raftsched.cli.calendars.text import TextOptions
from raftsched.cli.parsing.times import parse_moment_ms
from raftsched.cli.parsing.values import NON_EMPTY, ZONE, WholeNumber, wall_clock_ms
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, USAGE, Failure, exit_on_failure
from raftsched.cli.printing.output import print_json, print_table
from raftsched.cli.schedules.forecast_commands import clock_changes, compare, load
from raftsched.cli.schedules.options import EXCLUDE, FOLD, GAP, calendar_option, checked_expressions
from raftsched.cli.schedules.previews import local_plan, local_preview, preview_notes
from raftsched.client import CalendarRule
from raftsched.model.calendars import CalendarUse, calendar_of
from raftsched.model.cron import parse_cron
from raftsched.model.cron_input import resolve_new_expression
from raftsched.model.errors import RaftschedError
from raftsched.model.recurrence import CronSchedule, Fold, Gap
from raftsched.model.zones import zone as zone_of

_MAX_TICKS = 10_000


@dataclass(frozen=True)
class Tick:
    """A tick in its time zone.

    `clock_change` is "gap" if the tick was moved because its local time does not exist. It is "fold, first" or "fold,
    second" if its local time occurs twice, and otherwise "".
    """

    tick: str
    clock_change: str


@click.group("schedule", epilog=EXIT_CODES_HELP)
def schedule() -> None:
    """Preview schedules, the coming load and clock changes."""


for command in (compare, load, clock_changes):
    schedule.add_command(command)


@schedule.command("next", epilog=EXIT_CODES_HELP)
@click.argument("expressions", nargs=-1, required=True, callback=checked_expressions, metavar="EXPRESSION…")
@click.option("--tz", "time_zone", type=ZONE, default="UTC", show_default=True, metavar="ZONE", help="IANA time zone.")
@click.option(
    "--after",
    type=NON_EMPTY,
    default="now",
    metavar="LOCAL_TIME",
    help="Show the ticks after this time, read in --tz.  [default: now]",
)
@click.option(
    "-n", "count", type=WholeNumber(1, _MAX_TICKS), default=5, show_default=True, help="Number of ticks to show."
)
@EXCLUDE
@GAP
@FOLD
@click.option("--start", metavar="TIME", help="Begin the schedule at this time.")
@click.option("--end", metavar="TIME", help="End the schedule just before this time.")
@click.option(
    "--calendar",
    "calendars",
    multiple=True,
    metavar="FILE[:RULE]",
    help="Calendar file, as for `calendar put`. RULE is exclude (the default) or next-open-day. Repeat for several.",
)
@text_options
@click.option("--name", default="", help="Job name whose hash picks the value of H in an expression, as in Jenkins.")
@click.option("--json", "as_json", is_flag=True, help="Print the response as one JSON document.")
def next_ticks(
    expressions: tuple[str, ...],
    time_zone: ZoneInfo,
    after: str,
    count: int,
    exclude: tuple[str, ...],
    gap: str | None,
    fold: str | None,
    start: str | None,
    end: str | None,
    calendars: tuple[str, ...],
    name: str,
    as_json: bool,
    **reading: Any,
) -> None:
    """Print the coming ticks of cron expressions.

    If a daylight saving change skips a fixed time of day, such as 02:30, the tick by default fires right after the gap,
    and is labelled "gap". If a change repeats the time, the tick is labelled "fold, first" or "fold, second". Intervals
    (@every) count from --after. A description of the schedule, and of the effects of clock changes and calendars, goes
    to standard error.

    \b
    Examples:
      raftsched schedule next "30 2 * * *" --tz Europe/Berlin --after 2026-03-28T12:00 -n 3
      raftsched schedule next "*/30 * * * *" --tz Europe/Berlin --after 2026-10-25T01:31 --json
      raftsched schedule next "H 9 * * *" --name nightly --exclude "* * * * sat,sun"
    """
    as_json = as_json or bool(getattr(click.get_current_context().find_root().obj, "as_json", False))
    with exit_on_failure(as_json=as_json):
        flag = "--after"
        try:
            after_ms = parse_moment_ms(after, time_zone, wall_clock_ms())
            flag = "--start"
            start_ms = parse_moment_ms(start, time_zone, wall_clock_ms()) if start is not None else None
            flag = "--end"
            end_ms = parse_moment_ms(end, time_zone, wall_clock_ms()) if end is not None else None
            wanted = CronSchedule(
                tuple(resolve_new_expression(expression, name) for expression in expressions),
                time_zone.key,
                exclude=tuple(resolve_new_expression(expression, name) for expression in exclude),
                gap=Gap[(gap or "shift").upper()],
                fold=Fold[(fold or "first").upper()],
                start_ms=start_ms,
                end_ms=end_ms,
                calendars=tuple(_calendar_from_file(text, TextOptions(time_zone, **reading)) for text in calendars),
            )
            plan = local_plan(wanted, after_ms)
            ticks_ms = plan.ticks(after_ms, count)
            preview = local_preview(plan, after_ms, ticks_ms)
        except RaftschedError as error:
            raise Failure(error.message, exit_code=USAGE, reason=error.reason, field=error.field) from None
        except ValueError as error:
            raise Failure(str(error), exit_code=USAGE, field=flag) from None
        ticks = [_describe_tick(tick_ms, wanted, time_zone) for tick_ms in ticks_ms]
    if as_json:
        document = {
            "expression": wanted.expressions[0],
            "time_zone": time_zone.key,
            "ticks": ticks,
            "description": preview.description,
            "marks": preview.marks,
            "marks_incomplete": preview.marks_incomplete,
        }
        if len(wanted.expressions) > 1:
            document["more_expressions"] = wanted.expressions[1:]
        print_json(document)
    else:
        print_table(("tick", "clock change"), ((tick.tick, tick.clock_change) for tick in ticks), empty="no ticks")
        click.echo(preview_notes(preview, "The schedule"), err=True)


def _calendar_from_file(text: str, options: TextOptions) -> CalendarUse:
    use = calendar_option(text)
    content = read_calendar(Path(use.calendar), options)
    calendar = calendar_of(
        [day.isoformat() for day in content.days],
        [(round(start.timestamp() * 1000), round(end.timestamp() * 1000)) for start, end in content.windows],
    )
    return CalendarUse(calendar, use.rule == CalendarRule.NEXT_OPEN_DAY, use.calendar)


def _describe_tick(tick_ms: int, wanted: CronSchedule, time_zone: ZoneInfo) -> Tick:
    instant = datetime.fromtimestamp(tick_ms / 1000, UTC)
    local = instant.astimezone(zone_of(time_zone.key))
    other = local.replace(fold=1 - local.fold)
    change = ""
    if local.utcoffset() != other.utcoffset():
        change = "fold, second" if local.fold else "fold, first"
    elif (instant - timedelta(seconds=1)).astimezone(time_zone).utcoffset() != local.utcoffset() and _was_moved(
        wanted, local
    ):
        change = "gap"
    return Tick(local.isoformat(), change)


def _was_moved(wanted: CronSchedule, local: datetime) -> bool:
    """Whether the local time matches none of the expressions, which means that a clock change or a calendar moved the
    tick there.
    """
    wall_s = int((local.replace(tzinfo=UTC, fold=0) - datetime(1970, 1, 1, tzinfo=UTC)) / timedelta(seconds=1))
    return all(
        next(parse_cron(expression).local_times(wall_s, wall_s + 1), None) is None for expression in wanted.expressions
    )
