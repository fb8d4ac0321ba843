"""The `raftsched schedule` commands that forecast: `compare`, `load` and `clock-changes`.

They show how a schedule change would alter the ticks, how many jobs come due in the next minutes, and which schedules
the next daylight saving changes affect.
"""

from datetime import datetime
from math import ceil
from zoneinfo import ZoneInfo

import click

from raftsched.cli.connection import Connection, connects, connects_to_read
from raftsched.cli.parsing.names import JOB, namespace_option
from raftsched.cli.parsing.values import NON_EMPTY, ZONE, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, USAGE, Failure, exit_on_failure
from raftsched.cli.printing.output import print_facts, print_json, print_table
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.schedules.options import parse_time_option
from raftsched.cli.schedules.previews import instant, local_plan, local_preview, preview_notes
from raftsched.client import ComparedTick, Job, JobSpec, ScheduleComparison
from raftsched.common.escapes import escape_controls
from raftsched.model.cron_input import resolve_new_expression
from raftsched.model.errors import RaftschedError
from raftsched.model.phrases import counted
from raftsched.model.plans import compare_ticks
from raftsched.model.recurrence import CronSchedule
from raftsched.model.zones import zone

_BAR_WIDTH = 40
_CHANGES = {(True, True): "kept", (True, False): "removed", (False, True): "added"}
# `compare --job` carries these settings of a cron job over to the new expression.
_KEPT = ("exclude", "gap", "fold", "calendars", "start", "end")


@click.command("compare", epilog=EXIT_CODES_HELP)
@click.argument("expressions", nargs=-1, type=NON_EMPTY, metavar="[OLD] NEW")
@click.option("--job", type=JOB, help="Id or name of a job whose schedule is used as OLD.")
@namespace_option
@click.option("--tz", type=ZONE, metavar="ZONE", help="Time zone of the expressions.  [default: the job's, or UTC]")
@click.option("--old-tz", type=ZONE, metavar="ZONE", help="Time zone of OLD, if it differs.")
@click.option("--after", type=NON_EMPTY, default="now", metavar="TIME", help="Compare the ticks after this time.")
@click.option("-n", "count", type=WholeNumber(1, 1_000), default=20, show_default=True, help="Number of times to show.")
@connects_to_read
def compare(
    connection: Connection,
    expressions: tuple[str, ...],
    job: int | str | None,
    namespace: str,
    tz: ZoneInfo | None,
    old_tz: ZoneInfo | None,
    after: str,
    count: int,
) -> None:
    """Show the ticks that a new schedule removes and adds.

    Two cron expressions need no cluster. With --job, NEW keeps the job's zone, exclusions and calendars.

    \b
    Examples:
      raftsched schedule compare "0 9 * * *" "0 9 * * mon-fri" --tz Europe/Berlin
      raftsched schedule compare --job nightly "30 3 * * *"
    """
    if len(expressions) != (1 if job else 2) or (job and old_tz):
        raise click.UsageError("give two expressions in quotes, or --job and one expression without --old-tz")
    if job:
        with connection.client(namespace) as client:
            found = client.get(job)
            tz = tz or zone(found.time_zone or "UTC")
            new = _with_expression(found, expressions[0], tz)
            response = client.compare_schedules(
                found.id, new, after=parse_time_option(after, tz, "--after"), count=count
            )
    else:
        tz = tz or zone("UTC")
        with exit_on_failure(as_json=connection.as_json):
            response = _compare_locally(expressions, (old_tz or tz, tz), parse_time_option(after, tz, "--after"), count)
    if connection.as_json:
        print_json(response)
        return
    click.echo(preview_notes(response.old, "The old schedule"))
    click.echo(preview_notes(response.new, "The new schedule") + "\n")
    rows = ((f"{tick.time.astimezone(tz):%a %F %T %Z}", _CHANGES[tick.in_old, tick.in_new]) for tick in response.ticks)
    print_table(("tick", "change"), rows, empty="no ticks")


def _with_expression(job: Job, expression: str, tz: ZoneInfo) -> JobSpec:
    if expression.strip().lower().startswith(("@every", "rate")):
        return JobSpec(job.handler, cron=expression, max_runs=job.max_runs)
    kept = {setting: getattr(job, setting) for setting in _KEPT if job.cron}
    return JobSpec(job.handler, cron=expression, time_zone=tz.key, max_runs=job.max_runs, **kept)


def _compare_locally(
    expressions: tuple[str, ...], zones: tuple[ZoneInfo, ...], after: datetime, count: int
) -> ScheduleComparison:
    after_ms = round(after.timestamp() * 1000)
    try:
        old, new = (
            local_plan(CronSchedule((resolve_new_expression(expression, ""),), tz.key), after_ms)
            for expression, tz in zip(expressions, zones, strict=True)
        )
        old_ms, new_ms = old.ticks(after_ms, count), new.ticks(after_ms, count)
    except RaftschedError as error:
        raise Failure(error.message, exit_code=USAGE, reason=error.reason, field=error.field) from None
    return ScheduleComparison(
        ticks=tuple(
            ComparedTick(time=instant(time_ms), in_old=in_old, in_new=in_new)
            for time_ms, in_old, in_new in compare_ticks(old_ms, new_ms, count)
        ),
        old=local_preview(old, after_ms, old_ms),
        new=local_preview(new, after_ms, new_ms),
    )


@click.command("load", epilog=EXIT_CODES_HELP)
@click.option("--minutes", type=WholeNumber(1, 1_440), default=60, show_default=True, help="Minutes to look ahead.")
@connects_and_watches
def load(connection: Connection, minutes: int) -> None:
    """Show the backlog and the load of the coming minutes.

    Minutes in which nothing is due are omitted. Numbers with a ~ are estimated from a sample.

    \b
    Examples:
      raftsched schedule load --minutes 180
    """
    with connection.client() as client:
        found = client.load(minutes=minutes, linearizable=True)
    if connection.as_json:
        print_json(found)
        return
    about, peak = "~" if found.estimated else "", max(minute.due for minute in found.minutes)
    facts = {
        "due, not fired": f"{about}{found.overdue:,}",
        "oldest due": found.oldest_overdue_time,
        "ready": f"{found.ready:,}",
        "running": f"{found.running:,}",
    }
    print_facts(facts.items())
    click.echo()
    rows = (
        (
            f"{minute.start_time.astimezone():%H:%M %Z}",
            f"{about}{minute.due:,}",
            "#" * ceil(_BAR_WIDTH * minute.due / peak),
        )
        for minute in found.minutes
        if minute.due
    )
    print_table(("minute", "due", ""), rows, empty=f"nothing comes due within {counted(minutes, 'minute')}")


@click.command("clock-changes", epilog=EXIT_CODES_HELP)
@click.option("--days", type=WholeNumber(1, 400), default=366, show_default=True, help="Days to look ahead.")
@connects
def clock_changes(connection: Connection, days: int) -> None:
    """List coming clock changes and the schedules they affect.

    \b
    Examples:
      raftsched schedule clock-changes --days 30
    """
    with connection.client() as client:
        changes = client.clock_changes(days=days, linearizable=True)
    if connection.as_json:
        print_json({"changes": changes})
        return
    if not changes:
        click.echo(f"no schedule meets a clock change within {counted(days, 'day')}")
    for change in changes:
        click.secho(f"{change.time_zone}, {counted(change.jobs, 'job')}: {change.note}", bold=True)
        for one in change.affected:
            effect = one.mark.note.removeprefix(change.note.removesuffix(".") + ", so ")
            click.echo(escape_controls(f'  {counted(one.jobs, "job")} with "{one.expression}": {effect}'))
