"""`raftsched job list`, `execution list` and `dead-letter list`: search the cluster by filter, and print tables."""

from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

import click

from raftsched.cli.connection import Connection
from raftsched.cli.parsing.values import WholeNumber, enum_choice
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import print_table, shortened
from raftsched.cli.printing.responses import Show
from raftsched.cli.printing.step_names import step_of
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.schedules.options import schedule_summary
from raftsched.cli.search.filter_options import (
    ARGUMENT_ADVICE,
    dead_letter_filter_options,
    execution_filter_options,
    job_list_options,
)
from raftsched.cli.search.searching import print_matches
from raftsched.client import DeadLetter, Execution, ExecutionState, Job, JobOrder, RunOutcome
from raftsched.client.messages.filters import ALL_NAMESPACES, DeadLetterFilter, ExecutionFilter, JobFilter
from raftsched.model.error_patterns import cause_line

_HISTORY_LENGTH = 7
_SYMBOLS = {
    RunOutcome.SUCCEEDED: "+",
    RunOutcome.DEAD_LETTER: "X",
    RunOutcome.FAILED: "x",
    RunOutcome.LEASED: ">",
    RunOutcome.RUNNING: ">",
    RunOutcome.SKIPPED: "s",
    RunOutcome.CANCELLED: "c",
}
# On a terminal, a payload's preview is cut to this length, which fits below its row in 80 columns.
_PAYLOAD_LENGTH = 66

_limit_option = click.option(
    "--limit", type=WholeNumber(1), default=100, show_default=True, help="Maximum number of rows."
)


@click.command("list", epilog=EXIT_CODES_HELP)
@job_list_options
@click.option(
    "--sort",
    type=enum_choice(JobOrder),
    help="Order of the jobs.  [default: oldest; newest with --arg, --text, --payload-contains or --key]",
)
@_limit_option
@connects_and_watches
def list_jobs(connection: Connection, where: JobFilter, sort: str | None, limit: int) -> None:
    """List jobs with their last and next runs.

    The history column has a symbol for each recent run, with the newest on the right: + succeeded, X dead letter,
    x failed and will be retried, > running, s skipped, c cancelled, and a dot for waiting.

    \b
    Examples:
      raftsched job list --arg order_id=4711
      raftsched job list --text invoice
      raftsched job list --recurring
      raftsched job list --last failed --sort newest
      raftsched job list --label team=billing --sort next_run --limit 1000 --json
    """
    order = {"order": JobOrder(sort.upper()), "oldest_first": sort == "oldest"} if sort else {}
    arguments = {"recent_runs": _HISTORY_LENGTH, **order, **where}
    show, advice = _table(_job_row, where, "no job matches"), "--limit, --search and --sort"
    print_matches(connection, "jobs", lambda client: client.list, arguments, limit, show, advice)


@click.command("list", epilog=EXIT_CODES_HELP)
@execution_filter_options
@_limit_option
@connects_and_watches
def list_executions(connection: Connection, where: ExecutionFilter, limit: int) -> None:
    """List the executions of all jobs, newest first.

    \b
    Examples:
      raftsched execution list --state running
      raftsched execution list --state failed --since "yesterday 18:00"
      raftsched execution list --job nightly --error-class TimeoutError --json
    """
    show = _table(_execution_row, where, "no execution matches")
    print_matches(connection, "executions", lambda client: client.find_executions, where, limit, show)


@click.command("list", epilog=EXIT_CODES_HELP)
@dead_letter_filter_options
@click.option(
    "--newest",
    is_flag=True,
    help="List the newest first. --arg, --text, --payload-contains, --key and all namespaces imply it.",
)
@_limit_option
@connects_and_watches
def list_dead_letters(connection: Connection, where: DeadLetterFilter, newest: bool, limit: int) -> None:
    """List dead letters, oldest first.

    Use `raftsched failures` to count them by their kind of error.

    \b
    Examples:
      raftsched dead-letter list --newest
      raftsched dead-letter list --handler mail.send --since 12h --limit 1000 --json
    """
    empty = "no dead letter matches" if where.keys() - {"namespace"} else "there are no dead letters"
    advice = "--limit" if newest else "--limit and --newest"
    arguments, show = {"newest_first": newest, **where}, _table(_dead_letter_row, where, empty)
    print_matches(connection, "dead_letters", lambda client: client.dead_letters, arguments, limit, show, advice)


def _table(row: Callable[[Any], dict[str, Any]], where: JobFilter | DeadLetterFilter, empty: str) -> Show[Any]:
    """Returns a function that prints the items as a table, with a namespace column if the list covers all
    namespaces.
    """

    def show(found: Sequence[Any]) -> None:
        is_mixed = where.get("namespace") == ALL_NAMESPACES
        rows = [({"namespace": one.namespace} if is_mixed else {}) | row(one) for one in found]
        has_payloads = any(one["payload"] for one in rows)
        columns = [column for column in (rows[0] if rows else ()) if has_payloads or column != "payload"]
        print_table(columns, [[one[column] for column in columns] for one in rows], empty=empty)
        if not rows and "name_contains" in where:
            click.echo("--search matches only names; --text also matches handlers, keys and payloads", err=True)
        if not rows and "arguments" in where:
            click.echo(ARGUMENT_ADVICE, err=True)

    return show


def _job_row(job: Job) -> dict[str, Any]:
    last = job.last_run
    return {
        "id": job.id,
        "state": job.state,
        "name": job.name or step_of(job) or None,
        "last outcome": last and last.outcome,
        "history": "".join(_SYMBOLS.get(run.outcome, ".") for run in reversed(job.recent_runs)) or None,
        "last run": last and (last.start_time or last.scheduled_for),
        "next run": job.next_run_time,
        "handler": job.handler,
        "schedule": schedule_summary(job),
        "labels": job.labels,
        "payload": shortened(job.payload_preview, _PAYLOAD_LENGTH),
    }


def _execution_row(one: Execution) -> dict[str, Any]:
    started, ended = one.start_time, one.end_time
    if one.state in (ExecutionState.LEASED, ExecutionState.RUNNING):
        started = started if one.state is ExecutionState.RUNNING else one.lease_time
        ended = datetime.now(UTC)
    return {
        "execution": one.id,
        "job": one.job_name or step_of(one) or one.job_id,
        "state": one.state,
        "started": started,
        "took": max(ended - started, timedelta()) if started and ended else None,
        "worker": one.worker or None,
        "handler": one.handler,
        "attempt": one.attempt,
        "note": _note(one),
        "payload": shortened(one.payload_preview, _PAYLOAD_LENGTH),
    }


def _note(one: Execution) -> str:
    if one.state is ExecutionState.SUCCEEDED:
        return ""
    disposition = f"(replayed as {one.replayed_as}) " if one.replayed_as else "(discarded) " if one.discarded else ""
    return shortened(one.wait_reason or disposition + cause_line(one.error))


def _dead_letter_row(one: DeadLetter) -> dict[str, Any]:
    return {
        "execution": one.execution.id,
        "job": one.execution.job_id,
        "name": one.job_name or step_of(one.execution),
        "handler": one.handler,
        "attempts": one.execution.attempt,
        "dead since": one.dead_time,
        "error": shortened(cause_line(one.execution.error)),
        "payload": shortened(one.execution.payload_preview, _PAYLOAD_LENGTH),
    }
