"""`raftsched calendar`: stores, shows and deletes calendars.

A calendar lists closed days and time windows. A schedule that uses it skips the ticks that fall on them, or moves those
ticks to the next open day.
"""

from itertools import islice
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import click

from raftsched.cli.calendars.coverage import describe_coverage
from raftsched.cli.calendars.file import read_calendar, text_options
from raftsched.cli.calendars.text import TextOptions
from raftsched.cli.connection import Connection, connects, connects_to_read
from raftsched.cli.parsing.names import namespace_option
from raftsched.cli.parsing.values import NON_EMPTY, ZONE, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, failure_of
from raftsched.cli.printing.output import print_facts, print_json
from raftsched.cli.printing.responses import print_list, print_response, table
from raftsched.client import Calendar, JobState, SyncClient
from raftsched.client.errors import RaftschedError

# There is no index from a calendar to the jobs that use it, so `_jobs_using` scans at most this many jobs.
_SEARCHED_JOBS = 5_000
_NAMED_JOBS = 5


@click.group("calendar", epilog=EXIT_CODES_HELP)
def calendar() -> None:
    """Manage holidays and other times that schedules avoid."""


@calendar.command("put", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, exists=True, allow_dash=True))
@click.option("--tz", type=ZONE, metavar="ZONE", help="Time zone of windows without an offset.")
@namespace_option
@text_options
@connects
def put(connection: Connection, name: str, file: Path, tz: ZoneInfo | None, namespace: str, **reading: Any) -> None:
    """Create or replace the calendar NAME from FILE.

    FILE is iCalendar (.ics), CSV or text; - reads standard input. A line of text holds a day (YYYY-MM-DD), a range of
    days (FIRST/LAST, both included), or a window (START/END with times of day, END not included). A # begins a comment.
    An empty file is refused; a file with only a comment empties the calendar.

    Days are read in the time zone of the schedule that uses the calendar. The change affects ticks that are more than a
    minute away. Repeating the command changes nothing.

    \b
    Examples:
      printf '2026-12-25\\n2026-12-26  # Boxing Day\\n' | raftsched calendar put bank-holidays -
      echo 2026-12-31T18:00/2027-01-01T06:00 | raftsched calendar put freeze - --tz Europe/Berlin
      raftsched calendar put office office-days.csv --where status=closed
    """
    content = read_calendar(file, TextOptions(tz, **reading))
    with connection.client() as client:
        stored = client.put_calendar(Calendar(name, sorted(content.days), sorted(content.windows), namespace=namespace))
    if connection.as_json:
        print_json(stored)
    else:
        days, periods = _counted(len(stored.dates), "day"), _counted(len(stored.windows), "window")
        click.echo(f"calendar {stored.name} has {days} and {periods}")
        if len(stored.dates) > 1:
            click.echo(f"it closes {describe_coverage(stored.dates)}")


@calendar.command("get", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@namespace_option
@connects_to_read
def get(connection: Connection, name: str, namespace: str) -> None:
    """Show a calendar.

    \b
    Examples:
      raftsched calendar get bank-holidays
      raftsched calendar get bank-holidays --json
    """
    with connection.client() as client:
        found = client.get_calendar(name, namespace=namespace, linearizable=True)
    if connection.as_json:
        print_json(found)
        return
    print_facts(
        [
            ("name", found.name),
            ("namespace", found.namespace),
            ("days", ", ".join(day.isoformat() for day in found.dates) or None),
            ("windows", ", ".join(f"{start.isoformat()}/{end.isoformat()}" for start, end in found.windows) or None),
        ]
    )


@calendar.command("list", epilog=EXIT_CODES_HELP)
@namespace_option
@click.option("--limit", type=WholeNumber(1), default=100, show_default=True, help="Maximum number of rows.")
@connects_to_read
def list_calendars(connection: Connection, namespace: str, limit: int) -> None:
    """List the calendars of a namespace, in order of name.

    \b
    Examples:
      raftsched calendar list
      raftsched calendar list --namespace billing --json
    """
    with connection.client() as client:
        found = client.calendars(namespace=namespace, linearizable=True)
        show = table(("name", "days", "windows"), _row, empty="there are no calendars")
        print_list(connection, "calendars", found, limit, show)


def _row(one: Calendar) -> tuple[object, ...]:
    return one.name, len(one.dates), len(one.windows)


@calendar.command("delete", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@namespace_option
@connects
def delete(connection: Connection, name: str, namespace: str) -> None:
    """Delete a calendar that no job uses.

    \b
    Examples:
      raftsched calendar delete bank-holidays
    """
    with connection.client() as client:
        try:
            client.delete_calendar(name, namespace=namespace)
        except RaftschedError as error:
            failure = failure_of(error, connection.addresses)
            if error.reason == "CALENDAR_IN_USE" and (users := _jobs_using(client, name, namespace)):
                failure.advice = f"cancel or update the jobs that use the calendar, such as {', '.join(users)}"
            raise failure from error
    print_response(connection, {"name": name, "deleted": True}, f"calendar {name} is deleted")


def _counted(number: int, what: str) -> str:
    return f"{number} {what}{'' if number == 1 else 's'}"


def _jobs_using(client: SyncClient, name: str, namespace: str) -> list[str]:
    """Describes a few of the unfinished jobs that use the calendar, for the error message of `delete`."""
    users = (
        f"job {job.id} ({job.name or job.handler})"
        for job in islice(client.list(namespace=namespace, page_size=1_000, linearizable=True), _SEARCHED_JOBS)
        if job.state in (JobState.SCHEDULED, JobState.PAUSED) and any(use.calendar == name for use in job.calendars)
    )
    return list(islice(users, _NAMED_JOBS))
