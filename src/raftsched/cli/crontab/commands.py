"""`raftsched crontab import`: registers each line of a crontab file as a recurring shell job.

A job's name is derived from the content of its line, so a repeated import finds the jobs that exist already. With
--sync, it also updates their options, and cancels the jobs whose lines are gone.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import click

from raftsched.cli.connection import Connection, connects
from raftsched.cli.crontab.file import DIALECTS, Entry, Remark, parse_crontab
from raftsched.cli.crontab.jobs import (
    SOURCE_LABEL,
    ImportOptions,
    PlannedJob,
    default_source,
    is_system_crontab,
    name_notes,
    next_runs,
    plan,
)
from raftsched.cli.crontab.users import is_user, suspected_users, user_notes
from raftsched.cli.parsing.names import namespace_option
from raftsched.cli.parsing.scope import refuse_doubtful_options
from raftsched.cli.parsing.text_files import read_file
from raftsched.cli.parsing.values import DURATION, ZONE, Keyword, WholeNumber, local_zone_name, wall_clock_ms
from raftsched.cli.printing.escapes import escape_controls
from raftsched.cli.printing.exit_codes import ERROR, EXIT_CODES_HELP, USAGE, Failure, exit_on_failure
from raftsched.cli.printing.output import local_time, print_table, shortened
from raftsched.cli.printing.progress import progress
from raftsched.cli.printing.responses import print_response
from raftsched.cli.worker.shell_payload import read_payload
from raftsched.client import Job, JobState, OverlapPolicy, SyncClient
from raftsched.client.errors import JobNotFound, JobRunning, NameTaken, UnknownName
from raftsched.saved_text import decode_text

# Larger than any crontab people write, small enough to read at once.
_MAX_FILE_MIB = 1
_SHOWN_RUNS = 3
# A recurring job in one of these states may still run. The import ignores jobs in other states, and reuses their names.
_UNFINISHED_STATES = (JobState.SCHEDULED, JobState.PAUSED)


@dataclass(frozen=True)
class Line:
    """The import's outcome for one line. `line` is 0 for an existing job whose line is no longer in the file.

    `outcome` is one of: registered, unchanged, replaced, differs, would register, refused, cancelled, left. "differs"
    and "left" mean that a job needs an update or a cancellation that was not made.
    """

    line: int
    outcome: str
    text: str
    name: str = ""
    job_id: int | None = None
    next_run_times: Sequence[datetime] = ()
    user: str | None = None
    reason: str = ""


@click.group("crontab", epilog=EXIT_CODES_HELP)
def crontab() -> None:
    """Import crontab files."""


@crontab.command("import", epilog=EXIT_CODES_HELP)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, allow_dash=True))
@click.option("--dry-run", is_flag=True, help="Show the jobs without registering them; needs no cluster.")
@click.option(
    "--system/--user-format",
    "system",
    default=None,
    help="Lines have (--system) or lack a user column.  [default: --system for /etc/crontab and /etc/cron.d]",
)
@click.option(
    "--user",
    metavar="NAME",
    help="User who runs the commands of a file without a user column.  [default: the worker's user]",
)
@click.option("--tz", type=ZONE, metavar="ZONE", help="Time zone of lines without CRON_TZ.  [default: this machine's]")
@click.option(
    "--dialect",
    type=Keyword(DIALECTS),
    help="Interpret CRON_TZ, backslashes and % as this cron does. Without a dialect, ambiguous lines get a note.",
)
@click.option(
    "--source", metavar="TEXT", help="Name of the file in the jobs' names and labels.  [default: its full path]"
)
@click.option("--sync", is_flag=True, help="Also update changed jobs, and cancel jobs whose line is gone.")
@namespace_option
@click.option("--queue", default="", help="Queue of the jobs; a shell worker must serve it.  [default: default]")
@click.option(
    "--overlap",
    type=Keyword(("skip", "allow")),
    default="skip",
    show_default=True,
    help="Policy for a tick while the line's previous run continues.",
)
@click.option("--max-attempts", type=WholeNumber(1), default=1, show_default=True, help="Attempts for each run.")
@click.option(
    "--run-timeout", type=DURATION, metavar="DURATION", help="Kill a command that runs longer.  [default: no limit]"
)
@click.option(
    "--jitter", type=DURATION, metavar="DURATION", help="Delay each job by its own fixed fraction of this duration."
)
@connects
def import_crontab(
    connection: Connection,
    file: Path,
    dry_run: bool,
    system: bool | None,
    user: str | None,
    tz: ZoneInfo | None,
    dialect: str | None,
    source: str | None,
    sync: bool,
    namespace: str,
    queue: str,
    overlap: str,
    max_attempts: int,
    run_timeout: int | None,
    jitter: int | None,
) -> None:
    """Register each line of a crontab as a recurring job.

    FILE may contain five-field schedules, @hourly to @yearly, NAME=value settings, CRON_TZ, % for input and a user
    column; - reads standard input. A shell worker runs the commands: see `raftsched worker --help`.

    Each refused line is reported with its reason, and the other lines are registered. A repeated import registers only
    new lines. With --sync an empty file is refused, and a file with only a comment cancels all jobs that were imported
    from it.

    The exit code is 1 if a line was refused or --sync could not cancel a job. Without --sync, it is also 1 if no line
    was accepted, or if an existing job has different options.

    The jobs differ from cron's in four ways. A tick is skipped while the line's previous run continues, unless you give
    --overlap allow. The latest missed tick runs after an outage. Output becomes the execution's result and is not
    mailed. A command may run twice if its worker dies. See docs/crontabs.md.

    \b
    Examples:
      raftsched crontab import --dry-run /etc/cron.d/php
      raftsched crontab import /etc/crontab --queue shell
      crontab -l | raftsched crontab import - --user "$USER" --source "$USER@$(hostname)" --sync
    """
    if sync:
        # With an empty or repeated --namespace, --sync could cancel the jobs of a namespace that the user did not mean.
        refuse_doubtful_options()
    with exit_on_failure(as_json=connection.as_json):
        try:
            content = read_file(file, _MAX_FILE_MIB)
            notes = name_notes(file, dialect)
        except ValueError as error:
            raise Failure(f"{file}: {error}", exit_code=USAGE) from error
        if sync and not decode_text(content).strip():
            # An empty file usually means that the program which should have written it failed.
            raise Failure(
                f"{file} is empty, and --sync would cancel all jobs of its source",
                exit_code=USAGE,
                advice="to cancel them all, import a file that holds only a comment",
            )
        name = source or default_source(file) if str(file) != "-" else source or ""
        if not name:
            raise Failure("standard input has no name: give --source", exit_code=USAGE)
        user_column = is_system_crontab(file) if system is None else system
        if user_column and user:
            raise Failure("--user is for files without a user column", exit_code=USAGE)
        try:
            parsed = parse_crontab(content, system=user_column, dialect=dialect)
        except ValueError as error:
            raise Failure(f"{file}: {error}", exit_code=USAGE) from error
        notes += parsed.notes
        if system is None and not user_column:
            _refuse_if_user_column(parsed.entries, has_user=bool(user))
            notes += [] if user else user_notes(parsed.entries)
    options = ImportOptions(
        source=name,
        namespace=namespace,
        queue=queue,
        time_zone=tz.key if tz else local_zone_name(),
        user=user,
        overlap=OverlapPolicy(overlap.upper()),
        max_attempts=max_attempts,
        run_timeout=_delta(run_timeout),
        jitter=_delta(jitter),
    )
    planned, not_allowed = plan(parsed, options)
    lines = [Line(one.line, "refused", one.text, reason=one.reason) for one in (*parsed.refused, *not_allowed)]
    # One mistake can make many lines fail. So --sync cancels no job if a setting is malformed, or if all lines were
    # refused.
    is_broken = parsed.has_unreadable_setting or bool(lines and not planned)
    if dry_run:
        lines += [_line(one, "would register") for one in planned]
    else:
        with connection.client(namespace) as client, progress(connection, "importing") as show:
            for done, one in enumerate(planned):
                show(f"imported {done:,} of {len(planned):,} lines")
                lines.append(_register(client, one, sync=sync))
            lines += _handle_removed_lines(client, {one.name for one in planned}, options, sync=sync and not is_broken)
    lines.sort(key=lambda line: line.line or 1_000_000)
    print_response(
        connection,
        {"source": name, "time_zone": options.time_zone, "lines": lines, "notes": notes},
        lambda: _print_lines(lines, notes, options),
    )
    undone = {"refused", "differs", "left"} if sync else {"refused", "differs"}
    if any(line.outcome in undone for line in lines) or not (planned or sync):
        raise SystemExit(ERROR)


def _refuse_if_user_column(entries: Sequence[Entry], *, has_user: bool) -> None:
    # Giving --user implies that there is no user column. A command's first word then stays suspicious only if this
    # machine or a typical server has a user of that name.
    if users := [word for word in suspected_users(entries) if not has_user or is_user(word)]:
        raise Failure(
            f"commands begin with a word that may name a user ({', '.join(users[:10])}): is that a user column?",
            exit_code=USAGE,
            advice="say --system if it is, --user-format if it is not",
        )


def _register(client: SyncClient, planned: PlannedJob, *, sync: bool) -> Line:
    """Creates the line's job unless it exists. With `sync`, updates an existing job whose settings differ."""
    try:
        existing: Job | None = client.get_by_name(planned.name, linearizable=True)
    except (JobNotFound, UnknownName):
        existing = None
    if existing is not None and existing.state in _UNFINISHED_STATES:
        compared = _compared(planned, existing)
        if compared.outcome == "unchanged" or not sync:
            return compared
        # The job is updated in place. If it were cancelled and created again, a failed create would leave the line
        # without a job.
        return _line(planned, "replaced", client.update(existing.id, **_settings(planned)))
    try:
        return _line(planned, "registered", client.create_spec(planned.spec))
    except NameTaken:
        # Another import has created the job meanwhile.
        return _compared(planned, client.get_by_name(planned.name, linearizable=True))


def _settings(planned: PlannedJob) -> dict[str, Any]:
    """Returns the settings that can differ between two imports of the same line.

    Keep it in step with `_differences`.
    """
    return {
        name: getattr(planned.spec, name) for name in ("payload", "queue", "overlap", "retry", "run_timeout", "jitter")
    }


def _compared(planned: PlannedJob, existing: Job) -> Line:
    """Returns the outcome for a line whose job exists and stays unchanged."""
    differences = _differences(existing, planned)
    if not differences:
        return _line(planned, "unchanged", existing)
    reason = f"registered before with another {', '.join(differences)}; --sync replaces it"
    return _line(planned, "differs", existing, reason)


def _differences(existing: Job, planned: PlannedJob) -> list[str]:
    spec = planned.spec
    assert spec.retry is not None
    pairs = {
        "command": (_command_of(existing), spec.payload["command"]),
        "queue": (existing.queue or "default", spec.queue or "default"),
        "overlap": (existing.overlap, spec.overlap),
        "max-attempts": (existing.retry.max_attempts, spec.retry.max_attempts),
        "run-timeout": (existing.run_timeout or None, spec.run_timeout or None),
        "jitter": (existing.jitter or None, spec.jitter or None),
    }
    return [name for name, (old, new) in pairs.items() if old != new]


def _command_of(job: Job) -> str | None:
    """Returns the job's shell command, or None if its payload was changed to something that is not a shell payload."""
    try:
        return read_payload(job.payload).command
    except ValueError:
        return None


def _handle_removed_lines(client: SyncClient, names: set[str], options: ImportOptions, *, sync: bool) -> list[Line]:
    """Reports the jobs that were imported from the same --source, but are not in `names` because their lines are gone
    or refused. With `sync`, also cancels them.
    """
    lines = []
    try:
        found = [*client.list(labels={SOURCE_LABEL: options.source}, linearizable=True)]
    except UnknownName:
        # Nothing was ever registered in the namespace.
        found = []
    for job in [job for job in found if job.state in _UNFINISHED_STATES and job.name not in names]:
        outcome, reason = "left", "no accepted line matches this job; --sync with a readable file cancels it"
        if sync:
            try:
                client.cancel(job.id)
                outcome, reason = "cancelled", ""
            except JobRunning as error:
                reason = error.message
        lines.append(Line(0, outcome, "", job.name, job.id, reason=reason))
    return lines


def _line(planned: PlannedJob, outcome: str, job: Job | None = None, reason: str = "") -> Line:
    runs = next_runs(planned, wall_clock_ms(), _SHOWN_RUNS)
    user: str | None = planned.spec.payload["user"]
    job_id = job.id if job else None
    return Line(planned.entry.line, outcome, planned.entry.text, planned.name, job_id, runs, user, reason)


def _print_lines(lines: Sequence[Line], notes: Sequence[Remark], options: ImportOptions) -> None:
    def row(line: Line) -> tuple[Any, ...]:
        runs = "\n".join(local_time(run) for run in line.next_run_times)
        return (line.line or None, line.outcome, line.job_id, line.user, runs, line.name, shortened(line.text, 60))

    taken = [line for line in lines if line.outcome != "refused"]
    columns = ("line", "outcome", "job", "user", "next runs", "name", "text")
    print_table(
        columns, map(row, taken), empty="no line was taken" + ("" if lines else ": the file has no schedule line")
    )
    click.echo(f"\ntime zone where no CRON_TZ is set: {options.time_zone}")
    for line in lines:
        if line.reason and line.outcome != "refused":
            click.echo(f"line {line.line}: {line.reason}" if line.line else f"job {line.job_id}: {line.reason}")
    for note in notes:
        click.echo(escape_controls(f"line {note.line}: note: {note.reason}" if note.line else f"note: {note.reason}"))
    for line in lines:
        if line.outcome == "refused":
            click.echo(
                escape_controls(f"line {line.line} refused: {line.reason[:500]}\n    {line.text[:200]}"), err=True
            )


def _delta(milliseconds: int | None) -> timedelta | None:
    return None if milliseconds is None else timedelta(milliseconds=milliseconds)
