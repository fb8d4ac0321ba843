"""The command `journal` of the groups `job` and `execution`."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import click
from rich.text import Text

from raftsched.cli.connection import Connection
from raftsched.cli.executions.timeline import ChildNode, EntryNode, add_descendants, read_entries
from raftsched.cli.option_groups import option_group
from raftsched.cli.parsing.names import chosen_job, job_argument
from raftsched.cli.parsing.values import WholeNumber
from raftsched.cli.printing.children import counts_text, family_facts
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import (
    cell,
    console,
    duration_ms,
    local_time,
    print_facts,
    print_json,
    print_table,
    shortened,
)
from raftsched.cli.printing.responses import print_response
from raftsched.cli.printing.tables import table_lines
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import (
    Execution,
    ExecutionState,
    JobState,
    JournalEntry,
    JournalEntryType,
    JournalOutcome,
    SyncClient,
)
from raftsched.common.escapes import escape_controls
from raftsched.model import sleeps
from raftsched.model.error_patterns import cause_line
from raftsched.model.failure_groups import main_line
from raftsched.model.phrases import listed, rough_duration

_COLUMNS = ("entry", "outcome", "timeline", "took")
_BAR_WIDTH = 16
# With less room than this, details go below their rows.
_MIN_DETAILS_WIDTH = 30
_ENDED = (ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED)


class _Row(NamedTuple):
    """A line of the table. Without an `end`, its bar has no length."""

    depth: int
    label: str
    outcome: Text | str = ""
    start: datetime | None = None
    end: datetime | None = None
    detail: str = ""


_journal_options = option_group(
    click.option("--limit", type=WholeNumber(1), default=40, show_default=True, help="Number of entries to show."),
    click.option("--start", type=WholeNumber(0), help="Position of the first entry.  [default: show the newest]"),
    click.option(
        "--children", type=WholeNumber(1, 1_000), default=6, show_default=True, help="Children to show per spawn."
    ),
    click.option("--depth", type=WholeNumber(0), help="Generations of children to show.  [default: all]"),
)


@click.command("journal", epilog=EXIT_CODES_HELP)
@click.argument("execution_id", type=WholeNumber(1))
@_journal_options
@connects_and_watches
def execution_journal(connection: Connection, execution_id: int, **options: Any) -> None:
    """Show an execution's steps, spawns and waits.

    The entries appear on a timeline, with their values and errors. A failure is "handled" if the handler has gone past
    it; a replay does not repeat it then.

    Each spawn is followed by a sample of its children that prefers the failed and unfinished ones, and each child by
    its own newest entries. `raftsched execution tree` lists all children. A terminal shows the beginning of a long
    value, while a pipe and --json get all of it.

    \b
    Examples:
      raftsched execution journal 1201
      raftsched execution journal 1201 --start 0 --limit 1000 --depth 0 --json
    """
    with connection.client() as client:
        _print_journal(connection, client, execution_id, **options)


@click.command("journal", epilog=EXIT_CODES_HELP)
@job_argument
@_journal_options
@connects_and_watches
def job_journal(
    connection: Connection, job_id: int | str | None, name: str | None, namespace: str, **options: Any
) -> None:
    """Show a job's steps, spawns and waits.

    The command works like `raftsched execution journal`, for the job's newest execution.

    \b
    Examples:
      raftsched job journal order-17
    """
    with connection.client(namespace) as client:
        if execution_id := client.get(chosen_job(job_id, name), linearizable=True).last_execution_id:
            _print_journal(connection, client, execution_id, **options)
        else:
            print_response(connection, {"execution": None, "entries": []}, "the job has not run yet")


def _print_journal(
    connection: Connection,
    client: SyncClient,
    execution_id: int,
    *,
    limit: int,
    start: int | None,
    children: int,
    depth: int | None,
) -> None:
    found = client.get_execution(execution_id, linearizable=True)
    total = found.journal.entries if found.journal else 0
    start = max(0, total - limit) if start is None else start
    entries = read_entries(client, found.id, start, min(limit, total - start)) if start < total else []
    add_descendants(client, found.id, entries, per_spawn=children, depth=depth)
    if connection.as_json:
        print_json({"execution": found, "entries": entries})
        return
    rows = list(_entry_rows(entries, 0, None if found.state in _ENDED else datetime.now(UTC)))
    times = sorted(time for row in rows for time in (row.start, row.end) if time)
    print_facts([*_facts(found), ("timeline", f"{local_time(times[0])} to {local_time(times[-1])}" if times else None)])
    click.echo()
    print_table(
        (*_COLUMNS, "details"),
        _table(rows, times),
        empty="no entries" + (f"; see `raftsched execution tree {found.id}`" if found.children and not total else ""),
    )
    if len(entries) < total:
        click.echo(f"showing {len(entries):,} of {total:,} entries; see the others with --start and --limit", err=True)


def _facts(found: Execution) -> list[tuple[str, Any]]:
    return [
        ("execution", f"{found.id} of job {found.job_id} ({found.job_name or found.handler})"),
        ("state", found.state),
        ("waits", found.wait_reason.removeprefix("waits ")),
        *family_facts(found),
        (
            "error",
            cause_line(found.error) if found.state in (ExecutionState.FAILED, ExecutionState.DEAD_LETTER) else "",
        ),
        ("replayed as", found.replayed_as),
        ("earlier rounds", (found.journal and found.journal.round) or None),
        ("warning", found.journal and found.journal.warning),
    ]


def _entry_rows(entries: list[EntryNode], depth: int, now: datetime | None) -> Iterator[_Row]:
    """`now` is None if the execution has ended, so that none of its entries is still in progress."""
    for node in entries:
        entry = node.entry
        is_wait = entry.type is JournalEntryType.WAIT
        end = now if entry.outcome is JournalOutcome.PENDING else entry.end_time
        outcome = "no outcome" if end is None and entry.outcome is JournalOutcome.PENDING else entry.outcome
        # Earlier releases stored a finished sleep as a timeout.
        has_slept = sleeps.is_sleep(entry.signals) and outcome is JournalOutcome.TIMED_OUT
        yield _Row(
            depth,
            f"{entry.position} {_label(entry)}",
            cell(JournalOutcome.DONE) if has_slept else Text.assemble(cell(outcome), ", handled" * entry.handled),
            entry.start_time,
            end if is_wait or entry.type is JournalEntryType.STEP else None,
            "; ".join(_details(entry, is_live=now is not None)),
        )
        for child in node.children:
            yield from _child_rows(child, depth + 1)
        if node.children and entry.children and (more := entry.children.total - len(node.children)):
            yield _Row(depth + 1, f"and {more:,} more")


def _label(entry: JournalEntry) -> str:
    if sleeps.is_sleep(entry.signals):
        step = sleeps.paused_step(entry.signals)
        return f"sleep before retrying {step}" if step else f"sleep {entry.name}".rstrip()
    if entry.type is JournalEntryType.WAIT:
        return f"wait for {listed([*map(_json, entry.signals)] or ['children'], 'or')}"
    return f"{entry.type.lower()} {entry.name}"


def _details(entry: JournalEntry, *, is_live: bool) -> Iterator[str]:
    if entry.children and not entry.signals and entry.type is not JournalEntryType.CANCEL:
        yield f"children: {counts_text(entry.children)}"
    if entry.type is JournalEntryType.CLEANUP:
        yield f"a cancel starts {entry.handler}" if entry.handler else "withdrawn"
    if entry.fail_fast:
        yield "ends at the first failure"
    if entry.signal and len(entry.signals) > 1:
        yield f"got {_json(entry.signal)}"
    if entry.deadline and is_live and entry.outcome is JournalOutcome.PENDING:
        verb = "ends" if sleeps.is_sleep(entry.signals) else "times out"
        yield f"{verb} at {local_time(entry.deadline.replace(microsecond=0))}"
    if entry.value is not None:
        yield _json(entry.value)
    if entry.error or entry.error_class:
        line = main_line(entry.error)
        yield line if entry.error_class.rpartition(".")[2] in line else f"{entry.error_class}: {line}"


def _child_rows(node: ChildNode, depth: int) -> Iterator[_Row]:
    child = node.child
    now = datetime.now(UTC) if child.state is JobState.ACTIVE else None
    details = (
        f"children: {counts_text(child.children)}" if child.children and not node.entries else "",
        cause_line(child.error) if child.value is None else _json(child.value),
        f"warning: {child.journal.warning}" if child.journal and child.journal.warning else "",
    )
    yield _Row(
        depth,
        f"job {child.job_id} {child.handler}",
        Text.assemble(cell(child.state), ", handled" * child.handled),
        child.fire_time,
        now or child.end_time,
        "; ".join(filter(None, details)),
    )
    if node.entries and (earlier := node.entries[0].entry.position):
        yield _Row(depth + 1, f"{earlier:,} earlier")
    yield from _entry_rows(node.entries, depth + 1, now)


def _json(value: Any) -> str:
    return repr(value) if isinstance(value, bytes) else json.dumps(value, ensure_ascii=False)


def _table(rows: list[_Row], times: list[datetime]) -> list[tuple[Text | str, ...]]:
    """Returns the cells of all rows, with the details truncated to the rest of a terminal's width."""
    cells = [[*map(cell, _cells(row, times))] for row in rows]
    room = console().width - max(line.cell_len for line in table_lines(_COLUMNS, cells)) - len("  ")
    width = room if room >= _MIN_DETAILS_WIDTH else console().width
    return [(*first, shortened(escape_controls(row.detail), width)) for first, row in zip(cells, rows, strict=True)]


def _cells(row: _Row, times: list[datetime]) -> tuple[Text | str, ...]:
    bar = _bar(row.start, row.end or row.start, times[0], times[-1]) if row.start else ""
    took = _rounded(row.end - row.start) if row.start and row.end else ""
    return "  " * row.depth + shortened(row.label, 40), row.outcome, bar, took


def _bar(start: datetime, end: datetime, first: datetime, last: datetime) -> Text:
    length = last - first or timedelta.resolution
    left, right = sorted(min(_BAR_WIDTH * (time - first) // length, _BAR_WIDTH - 1) for time in (start, end))
    return Text.assemble(("." * left, "dim"), "#" * (right - left + 1), ("." * (_BAR_WIDTH - 1 - right), "dim"))


def _rounded(length: timedelta) -> str:
    # This machine's clock may be behind the cluster's.
    length_ms = max(0, duration_ms(length))
    return f"{length_ms}ms" if length_ms < 1_000 else rough_duration(length_ms)
