"""`raftsched job occurrences`: shows, for each scheduled time of a job, whether it ran, waits or was skipped."""

from collections.abc import Iterator
from datetime import timedelta
from itertools import islice
from statistics import median_low
from typing import Any
from zoneinfo import ZoneInfo

import click

from raftsched.cli.connection import Connection
from raftsched.cli.parsing.names import chosen_job, job_argument
from raftsched.cli.parsing.values import ZONE, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import duration_ms, print_json, print_table
from raftsched.cli.printing.sparklines import sparkline
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.schedules.options import parse_time_option
from raftsched.client import Execution, ExecutionState, Occurrence
from raftsched.model.durations import format_duration

_MAX_SHOWN = 100_000
_MAX_CHARTED = 40
_RAN_TO_END = (ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER)


@click.command("occurrences", epilog=EXIT_CODES_HELP)
@job_argument
@click.option("--start", metavar="TIME", help="Earliest scheduled time to show, such as 2030-01-31T00:00Z or '2d ago'.")
@click.option("--end", metavar="TIME", help="Show only scheduled times before this time.")
@click.option("--tz", type=ZONE, metavar="ZONE", help="Time zone of times without an offset.")
@click.option(
    "--limit", type=WholeNumber(1, _MAX_SHOWN), default=100, show_default=True, help="Maximum number of rows."
)
@connects_and_watches
def occurrences(
    connection: Connection,
    job_id: int | str | None,
    name: str | None,
    namespace: str,
    start: str | None,
    end: str | None,
    tz: ZoneInfo | None,
    limit: int,
) -> None:
    """Show the outcome of each scheduled time of a job.

    An occurrence has run, is waiting, or was skipped for the reason shown. The newest come first. If JOB is a name, the
    list includes earlier jobs of that name that `apply` has replaced or pruned. A small chart shows the run times.

    \b
    Examples:
      raftsched job occurrences 42
      raftsched job occurrences nightly --start 2026-03-01 --end 2026-04-01 --tz Europe/Berlin --json
    """
    with connection.client(namespace) as client:
        chosen = chosen_job(job_id, name)
        found = client.get(chosen, linearizable=True)
        listed = client.occurrences(
            chosen,
            start=parse_time_option(start, tz, "--start") if start else None,
            end=parse_time_option(end, tz, "--end") if end else None,
            linearizable=True,
        )
        shown = list(islice(listed, limit))
    if connection.as_json:
        print_json({"job_id": found.id, "occurrences": shown})
        return
    if start or end:
        empty = "nothing came due in that time, or retention has removed it"
    else:
        empty = "retention has removed the job's runs" if found.last_execution_id else "nothing has come due yet"
    print_table(
        ("scheduled for", "to", "count", "outcome", "execution", "started", "took", "cause"),
        _rows(shown),
        empty=empty,
    )
    _print_durations([took for one in shown if one.execution and (took := _took(one.execution)) is not None])


def _took(ran: Execution) -> timedelta | None:
    """Returns the run time of the final attempt, or None if the execution has not finished or never ran."""
    start = ran.start_time or ran.lease_time
    return ran.end_time - start if start and ran.end_time and ran.state in _RAN_TO_END else None


def _print_durations(newest_first: list[timedelta]) -> None:
    lengths_ms = [*map(duration_ms, newest_first[:_MAX_CHARTED])]
    if len(lengths_ms) > 1:
        latest, usual = format_duration(lengths_ms[0]), format_duration(median_low(lengths_ms[1:]))
        click.echo(f"\nrun times, oldest first: {sparkline(lengths_ms[::-1])}")
        click.echo(f"the latest run took {latest}; the median of the {len(lengths_ms) - 1} before it is {usual}")


def _rows(shown: list[Occurrence]) -> Iterator[tuple[Any, ...]]:
    for one in shown:
        last = one.last_scheduled_for if one.count > 1 else None
        if one.execution is not None:
            ran = one.execution
            yield one.scheduled_for, last, one.count, ran.state.lower(), ran.id, ran.start_time, _took(ran), ran.cause
        elif one.skipped is not None:
            reason = one.skipped.lower().replace("_", " ")
            yield one.scheduled_for, last, one.count, f"skipped: {reason}", None, None, None, None
        else:
            yield one.scheduled_for, last, one.count, "queued", None, None, None, None
