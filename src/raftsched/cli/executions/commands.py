"""`raftsched execution get`, `result` and `cancel`, and the tables of `job history`."""

import json
import sys
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any

import click

from raftsched.cli.bulk.options import connects_in_bulk
from raftsched.cli.connection import Connection, connects, request_id_option
from raftsched.cli.jobs.waiting import Waiter
from raftsched.cli.parsing.values import WholeNumber
from raftsched.cli.printing.children import family_facts
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import local_time, print_facts, print_json, print_table, shortened
from raftsched.cli.printing.progress import progress
from raftsched.cli.printing.step_names import step_of
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import (
    Attempt,
    AttemptOutcome,
    BulkKind,
    Execution,
    ExecutionState,
    Progress,
    SkippedOccurrence,
    SyncClient,
)
from raftsched.client.messages.trailers import without_trailer
from raftsched.common.escapes import escape_controls
from raftsched.model.error_patterns import cause_line
from raftsched.model.sleeps import is_reserved

# `newest_skipped` scans at most this many of a job's occurrences, and misses any older skips.
_SCAN_LIMIT = 10_000


@dataclass(frozen=True, slots=True)
class _Result:
    execution_id: int
    result: bytes


@click.group("execution", epilog=EXIT_CODES_HELP)
def execution() -> None:
    """List, inspect, retry and cancel executions.

    Use `raftsched job history` to list the executions of a job.
    """


@execution.command("get", epilog=EXIT_CODES_HELP)
@click.argument("execution_id", type=WholeNumber(1))
@connects_and_watches
def get(connection: Connection, execution_id: int) -> None:
    """Show an execution and its latest attempts.

    Each attempt is listed with its worker, times and outcome. The end of its output follows, also while it runs.
    For more of the output, use `raftsched execution logs`.

    \b
    Examples:
      raftsched execution get 1201
      raftsched execution get 1201 --json
    """
    with connection.client() as client:
        found = client.get_execution(execution_id, linearizable=True)
        if connection.as_json:
            print_json(found)
            return
        outputs = [(attempt.number, *_recent_output(client, found.id, attempt)) for attempt in found.attempts]
    print_facts(_facts(found))
    if found.attempts:
        print_table(
            ("attempt", "outcome", "worker", "leased", "started", "ended", "error class", "error"),
            map(_attempt_row, found.attempts),
            empty="",
            title="\nattempts",
        )
    for number, output, remark in outputs:
        if output:
            click.echo(f"\noutput of attempt {number}")
            # The output is indented so that a handler's lines cannot be mistaken for this command's own.
            click.echo(textwrap.indent(escape_controls(output).removesuffix("\n"), "  "))
        if remark:
            click.echo(f"\n{escape_controls(remark)}")


def _recent_output(client: SyncClient, execution_id: int, attempt: Attempt) -> tuple[str, str]:
    """Returns the end of an attempt's output, and a remark if the attempt runs but its output is not live."""
    if attempt.outcome is not AttemptOutcome.UNSPECIFIED:
        return attempt.output, ""
    for part in client.output(execution_id, from_end=True):
        if part.attempt_token == attempt.token:
            return "[earlier output truncated]\n" * bool(part.omitted_bytes) + part.text, part.remark
    return attempt.output, ""


@execution.command("result", epilog=EXIT_CODES_HELP)
@click.argument("execution_id", type=WholeNumber(1))
@connects
def result(connection: Connection, execution_id: int) -> None:
    """Print the result of a successful execution.

    A pipe or file gets exactly the bytes that the handler returned. A terminal shows control characters as escapes.

    \b
    Examples:
      raftsched execution result 1201
      raftsched execution result 1201 --json
    """
    with connection.client() as client:
        returned = client.get_result(execution_id, linearizable=True)
    if connection.as_json:
        print_json(_Result(execution_id, returned))
    elif sys.stdout.isatty():
        click.echo(escape_controls(without_trailer(returned).decode(errors="backslashreplace")).removesuffix("\n"))
    else:
        click.echo(returned, nl=False)


@execution.command("cancel", epilog=EXIT_CODES_HELP)
@click.argument("execution_id", type=WholeNumber(1), required=False)
@connects_in_bulk(BulkKind.CANCEL_EXECUTIONS, "execution_id")
def cancel(connection: Connection, execution_id: int, request_id: str | None, wait: bool) -> None:
    """Cancel an execution.

    A running handler is asked to stop. If it ignores the request, the execution is cancelled when the handler returns,
    or at the run timeout.

    With a filter, the command counts the matches, asks for confirmation, and starts a bulk action; see `raftsched
    bulk`.

    \b
    Examples:
      raftsched execution cancel 1201
      raftsched execution cancel --queue mail --state pending
    """
    with connection.client() as client:
        found = client.cancel_execution(execution_id, request_id=request_id)
        if wait:
            with progress(connection, "waiting for the handler to stop") as show:
                found = Waiter(client, show).ended(found)
    if connection.as_json:
        print_json(found)
    elif found.state is ExecutionState.CANCELLED:
        click.echo(f"execution {found.id} is cancelled")
    else:
        click.echo(f"execution {found.id} is still running; its worker was asked to stop it")


@execution.command("abandon", epilog=EXIT_CODES_HELP)
@click.argument("execution_id", type=WholeNumber(1))
@request_id_option
@connects
def abandon(connection: Connection, execution_id: int, request_id: str | None) -> None:
    """Stop waiting for the run of a dead worker.

    A run that starts at most once blocks its job while its worker is absent. This command cancels it at once. Use it
    only if the worker is dead: otherwise the job's next run may start beside this one. See docs/at-most-once.md.

    The task of a Celery worker is not cancelled. All tasks of that worker go to other workers, which run them again or
    report them as lost.

    \b
    Examples:
      raftsched execution abandon 1201
    """
    with connection.client() as client:
        found = client.cancel_execution(execution_id, abandon=True, request_id=request_id)
    if connection.as_json:
        print_json(found)
    elif found.state in (ExecutionState.PENDING, ExecutionState.LEASED, ExecutionState.RUNNING):
        click.echo(f"execution {found.id} and its worker's other runs go to other workers")
    else:
        click.echo(f"execution {found.id} is abandoned, and its outcome stays unknown")


def _facts(found: Execution) -> list[tuple[str, Any]]:
    entries = found.journal and found.journal.entries
    return [
        ("id", found.id),
        ("job", found.job_id),
        ("job name", found.job_name),
        ("step", step_of(found)),
        ("handler", found.handler),
        ("state", found.state),
        ("waits", found.wait_reason.removeprefix("waits ")),
        *family_facts(found),
        ("earlier rounds", (found.journal and found.journal.round) or None),
        ("journal entries", f"{entries:,}; see `raftsched execution journal {found.id}`" if entries else None),
        ("warning", found.journal and found.journal.warning),
        ("progress", found.progress and progress_text(found.progress)),
        ("cancel requested", "yes" if found.cancel_requested else None),
        ("cause", found.cause),
        ("scheduled for", found.scheduled_for),
        ("fired", found.fire_time),
        (
            "wait times out" if found.waiting and not is_reserved(found.waiting.signal) else "runs again",
            found.retry_time,
        ),
        ("started", found.start_time),
        ("suspended" if found.waiting else "ended", found.end_time),
        ("attempt", found.attempt),
        ("lost leases", found.lost_leases or None),
        ("worker", found.worker),
        ("token", found.token or None),
        ("replayed as", found.replayed_as),
        ("discarded", "yes" if found.discarded else None),
        ("payload", found.payload),
        ("failure group", found.failure_group),
        ("last error", found.error),
    ]


def progress_text(reported: Progress) -> str:
    """Formats a progress report, such as "30 of 120 (25 %), importing (attempt 1, 2026-01-31 09:00:00 UTC)"."""
    value, total = reported.value, reported.total
    text = value if isinstance(value, str) else "" if value is None else json.dumps(value, ensure_ascii=False)
    if total:
        percentage = (
            f" ({100 * value // total:.0f} %)" if isinstance(value, int | float) and 0 <= value <= total else ""
        )
        text += f" of {total}{percentage}"
    origin = f"attempt {reported.attempt}" + (f", {local_time(reported.report_time)}" if reported.report_time else "")
    return f"{', '.join(filter(None, (text, reported.message)))} ({origin})"


def _attempt_row(attempt: Attempt) -> tuple[Any, ...]:
    return (
        attempt.number,
        "in progress" if attempt.outcome is AttemptOutcome.UNSPECIFIED else attempt.outcome,
        attempt.worker,
        attempt.lease_time,
        attempt.start_time,
        attempt.end_time,
        attempt.error_class,
        shortened(attempt.error),
    )


def print_executions(executions: list[Execution], *, has_run: bool) -> None:
    """Prints the table of executions for `job history`."""
    print_table(
        ("execution", "scheduled for", "state", "attempt", "started", "took", "worker", "error"),
        (
            (
                one.id,
                one.scheduled_for,
                one.state,
                one.attempt,
                one.start_time,
                one.end_time - one.start_time if one.start_time and one.end_time else None,
                one.worker,
                # For a successful execution, the error of an earlier attempt is not shown.
                None if one.state == ExecutionState.SUCCEEDED else shortened(one.wait_reason or cause_line(one.error)),
            )
            for one in executions
        ),
        empty="retention has removed the job's executions" if has_run else "the job has not run yet",
    )


def newest_skipped(
    client: SyncClient, job_id: int | str, executions: Sequence[Execution], limit: int
) -> list[SkippedOccurrence]:
    """Returns up to `limit` of the job's skipped occurrences, newest first.

    `executions` are the job's newest executions. If there are `limit` of them, older ones may exist, and the scan stops
    at the oldest one given so that both lists cover the same period.
    """
    start = min(one.scheduled_for for one in executions) if len(executions) == limit else None
    found = islice(client.occurrences(job_id, start=start, page_size=1_000, linearizable=True), _SCAN_LIMIT)
    skipped = (
        SkippedOccurrence(
            scheduled_for=one.scheduled_for,
            last_scheduled_for=one.last_scheduled_for,
            count=one.count,
            reason=one.skipped,
        )
        for one in found
        if one.skipped is not None
    )
    return list(islice(skipped, limit))
