"""`raftsched crontab import`: reads the options and the file, and registers each line as a recurring shell job."""

from collections.abc import Callable, Sequence
from datetime import timedelta
from functools import cache
from pathlib import Path
from zoneinfo import ZoneInfo

import click

from raftsched.cli.connection import Connection, connects
from raftsched.cli.crontab.apply_file import read_written, write_plan
from raftsched.cli.crontab.file import DIALECTS, Crontab, Entry, Remark, parse_crontab
from raftsched.cli.crontab.jobs import ImportOptions, default_source, is_system_crontab, name_notes
from raftsched.cli.crontab.kept_options import OPTION_NAMES, kept_dialect
from raftsched.cli.crontab.plans import ImportPlan, plan_import
from raftsched.cli.crontab.report import report_of
from raftsched.cli.crontab.rollout import Mode, Outcome, Rollout
from raftsched.cli.crontab.users import is_user, suspected_users, user_notes
from raftsched.cli.parsing.names import namespace_option
from raftsched.cli.parsing.text_files import read_file
from raftsched.cli.parsing.values import DURATION, NON_EMPTY, ZONE, Keyword, WholeNumber
from raftsched.cli.printing.exit_codes import ERROR, EXIT_CODES_HELP, USAGE, Failure, exit_on_failure
from raftsched.cli.printing.progress import progress
from raftsched.cli.printing.responses import print_response
from raftsched.client import OverlapPolicy
from raftsched.inputs import validate
from raftsched.model import errors

# Larger than any crontab people write, small enough to read at once.
_MAX_FILE_MIB = 1
# The user and the time zone have no default.
_RESETTABLE = [option for option in OPTION_NAMES.values() if option not in ("user", "tz")]


@click.group("crontab", epilog=EXIT_CODES_HELP)
def crontab() -> None:
    """Import crontab files."""


@crontab.command("import", epilog=EXIT_CODES_HELP)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, allow_dash=True))
@click.option("--dry-run", is_flag=True, help="Show the jobs without registering them; needs no cluster.")
@click.option("--plan", is_flag=True, help="Show what --sync would change in the cluster, and change nothing.")
@click.option(
    "--write",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Also write the jobs as a YAML, TOML or JSON file for raftsched apply.",
)
@click.option(
    "--system/--user-format",
    "system",
    default=None,
    help="Lines have (--system) or lack a user column.  [default: --system for /etc/crontab and /etc/cron.d]",
)
@click.option(
    "--user",
    metavar="NAME",
    help="User who runs the commands of a file without a user column. A first import needs it.",
)
@click.option(
    "--tz",
    type=ZONE,
    metavar="ZONE",
    help="Time zone of lines without CRON_TZ: that of the crontab's host. A first import needs it.",
)
@click.option(
    "--dialect",
    type=Keyword(DIALECTS),
    help="Interpret CRON_TZ, backslashes and % as this cron does. Without a dialect, ambiguous lines get a note.",
)
@click.option("--source", metavar="TEXT", help="Tells the crontabs of one queue apart.  [default: its full path]")
@click.option("--sync", is_flag=True, help="Also update changed jobs, and prune jobs whose line is gone.")
@namespace_option
@click.option("--queue", default="", help="The host: the queue that its shell worker serves.  [default: default]")
@click.option(
    "--move-from", type=NON_EMPTY, metavar="QUEUE", help="With --sync, move this file's jobs from that queue."
)
@click.option("--require-host", is_flag=True, help="Change nothing, and fail, unless the host can run its jobs.")
@click.option(
    "--overlap",
    type=Keyword(("skip", "allow")),
    help="The action to take if a line is due while its previous run continues.  [default: skip]",
)
@click.option("--max-attempts", type=WholeNumber(1), help="Attempts for each run.  [default: 1]")
@click.option(
    "--run-timeout", type=DURATION, metavar="DURATION", help="Kill a command that runs longer.  [default: no limit]"
)
@click.option(
    "--jitter", type=DURATION, metavar="DURATION", help="Delay each job by its own fixed fraction of this duration."
)
@click.option(
    "--start-deadline",
    type=DURATION,
    metavar="DURATION",
    help="Skip a run that has not started this long after its time; 0s for no limit.  [default: 1h plus the jitter]",
)
@click.option(
    "--at-most-once/--no-at-most-once",
    default=None,
    help="Never start an attempt twice, and let a run continue through an outage.  [default: --at-most-once]",
)
@click.option(
    "--at-most-once-grace", type=DURATION, metavar="DURATION", help="Longest outage that a run outlasts.  [default: 1h]"
)
@click.option(
    "--reset",
    type=Keyword(_RESETTABLE),
    multiple=True,
    metavar="OPTION",
    help=f"Return a kept option to its default: {', '.join(_RESETTABLE)}. Repeatable.",
)
@connects
def import_crontab(
    connection: Connection,
    file: Path,
    dry_run: bool,
    plan: bool,
    write: Path | None,
    system: bool | None,
    user: str | None,
    tz: ZoneInfo | None,
    dialect: str | None,
    source: str | None,
    sync: bool,
    namespace: str,
    queue: str,
    move_from: str | None,
    require_host: bool,
    overlap: str | None,
    max_attempts: int | None,
    run_timeout: int | None,
    jitter: int | None,
    start_deadline: int | None,
    at_most_once: bool | None,
    at_most_once_grace: int | None,
    reset: tuple[str, ...],
) -> None:
    """Register each line of a crontab as a recurring job.

    FILE may contain five-field schedules, @hourly to @yearly, NAME=value settings, CRON_TZ, % for input and a user
    column; - reads standard input. A shell worker runs the commands: see `raftsched worker --help`.

    A job is named QUEUE/PROGRAM, such as db1/pg_dump, or by a comment `# name: backup` above its line. It keeps its id,
    history and pause when its line is edited. If a line is refused, such as @reboot, it is reported with its
    reason, and nothing is changed. A repeated import registers only new lines. With
    --sync an empty file is refused, and a file with only a comment cancels all jobs that were imported from it to this
    queue. An omitted option keeps its value: an existing line keeps its job's, and a new line gets that of the earlier
    imports; see --reset.

    The exit code is 1 if a line was refused or --sync left a job that has no line. Without --sync, it is also 1 if no
    line was accepted, or if an existing job differs from its line or from the options.

    The jobs differ from cron's in three ways. A tick is skipped while the line's previous run continues, unless you
    give --overlap allow. After an outage, one missed tick runs if it is within the start deadline. Output is not
    mailed: standard error raises an alert, unless MAILTO is empty or the comment `# stderr: ignore` is above the line.
    An exit status other than 0 fails the run, unless a comment such as `# harmless: 1, 24` lists it; MAILTO does not
    silence such a line. See docs/crontabs.md.

    \b
    Examples:
      raftsched crontab import --dry-run /etc/cron.d/php
      raftsched crontab import /etc/crontab --queue db1 --tz UTC --sync --write db1.yaml
      crontab -l | raftsched crontab import - --user "$USER" --source "$USER" --queue db1 --tz UTC --sync
    """
    mode = Mode(sync=sync or plan, dry_run=plan, move_from=move_from or "", requires_host=require_host)
    with exit_on_failure(as_json=connection.as_json):
        if dry_run and plan:
            raise Failure("--dry-run needs no cluster, and --plan asks one; give only one of them", exit_code=USAGE)
        if dry_run and require_host:
            raise Failure("--require-host asks the cluster, so give --plan instead of --dry-run", exit_code=USAGE)
        if move_from and not mode.sync:
            raise Failure("--move-from changes existing jobs, so it needs --sync or --plan", exit_code=USAGE)
        if str(file) == "-" and not source:
            raise Failure("standard input has no name: give --source", exit_code=USAGE)
        options = ImportOptions(
            source=source or default_source(file),
            queue=queue or "default",
            # Only a dry run uses this zone if neither --tz nor an earlier import gives one.
            time_zone=tz.key if tz else "UTC",
            user=user,
            overlap=OverlapPolicy((overlap or "skip").upper()),
            max_attempts=max_attempts or 1,
            run_timeout=_delta(run_timeout),
            jitter=_delta(jitter),
            start_deadline=None if start_deadline is None else timedelta(milliseconds=start_deadline),
            at_most_once=at_most_once is not False,
            at_most_once_grace=_delta(at_most_once_grace),
            dialect=dialect,
            is_source_local=not source,
            omitted=_omitted(reset),
        )
        _check_options(options, is_written=write is not None)
        read = _reader(file, system, user, sync=mode.sync)
        # A bad file is refused before the cluster is asked.
        read(dialect)
        written = read_written(write, options, mode.move_from) if write else []
        if dry_run:
            parsed = read(kept_dialect(options, written))
            outcome = Outcome(plan_import(parsed, options, written))
        else:
            with connection.client(namespace) as client, progress(connection, "importing") as show:
                rollout = Rollout(client, options, mode, show, written)
                parsed = read(kept_dialect(options, rollout.earlier_jobs()))
                outcome = rollout.run(parsed, lambda planned: _check(planned, mode, is_written=write is not None))
        warnings = _write(write, outcome.plan, namespace, is_offline=dry_run) if write else []
    report = report_of(outcome, None if dry_run else mode, parsed.notes, warnings)
    print_response(connection, report.document(), report.print)
    undone = {"refused", "differs", "left"} if mode.sync else {"refused", "differs"}
    if any(line.outcome in undone for line in report.lines) or not (outcome.plan.planned or mode.sync):
        raise SystemExit(ERROR)


def _omitted(reset: Sequence[str]) -> frozenset[str]:
    """Returns the fields of ImportOptions whose option is neither given nor reset."""
    values = click.get_current_context().params
    given = {option for option in OPTION_NAMES.values() if values[option.replace("-", "_")] is not None}
    if both := sorted(given.intersection(reset)):
        raise Failure(f"--reset {both[0]} contradicts --{both[0]}; leave one out", exit_code=USAGE)
    if values["at_most_once_grace"]:
        # A grace asks for at most once, even for jobs that lack it.
        given.add("at-most-once")
    return frozenset(name for name, option in OPTION_NAMES.items() if option not in {*given, *reset})


def _check_options(options: ImportOptions, *, is_written: bool) -> None:
    if options.at_most_once_grace and not options.at_most_once:
        raise Failure("--at-most-once-grace has no effect with --no-at-most-once; leave one out", exit_code=USAGE)
    if options.is_deadline_too_short:
        raise Failure("--start-deadline must be longer than --jitter, by which each run may be late", exit_code=USAGE)
    try:
        if is_written:
            validate.check_queue(options.queue, "--queue")
    except errors.InvalidField as error:
        raise Failure(f"--queue: {error.message}", exit_code=USAGE, reason="INVALID_FIELD", field="queue") from error


def _reader(file: Path, system: bool | None, user: str | None, *, sync: bool) -> Callable[[str | None], Crontab]:
    """Returns a function that parses the file in a dialect. It reads the file once, since that may be a pipe."""
    user_column = is_system_crontab(file) if system is None else system
    if user_column and user:
        raise Failure("--user is for files without a user column", exit_code=USAGE)
    content = cache(lambda: read_file(file, _MAX_FILE_MIB))

    @cache
    def parse(dialect: str | None) -> Crontab:
        try:
            parsed = parse_crontab(content(), system=user_column, dialect=dialect)
            parsed.notes[:0] = name_notes(file, dialect)
        except ValueError as error:
            raise Failure(f"{file}: {error}", exit_code=USAGE) from error
        if sync and parsed.is_blank:
            # Usually the program that should have written the file failed, or the host's lines were moved already.
            raise Failure(
                f"{file} has no schedule line, and --sync would cancel all jobs of its source",
                exit_code=USAGE,
                advice="to cancel them all, import a file that holds only a comment",
            )
        if system is None and not user_column:
            _refuse_if_user_column(parsed.entries, has_user=bool(user))
            parsed.notes += [] if user else user_notes(parsed.entries)
        return parsed

    return parse


def _refuse_if_user_column(entries: Sequence[Entry], *, has_user: bool) -> None:
    # Giving --user implies that there is no user column. A command's first word then stays suspicious only if this
    # machine or a typical server has a user of that name.
    if users := [word for word in suspected_users(entries) if not has_user or is_user(word)]:
        raise Failure(
            f"commands begin with a word that may name a user ({', '.join(users[:10])}): is that a user column?",
            exit_code=USAGE,
            advice="say --system if it is, --user-format if it is not",
        )


def _check(plan: ImportPlan, mode: Mode, *, is_written: bool) -> None:
    _check_required(plan)
    if is_written:
        _check_names(plan, mode)


def _check_required(plan: ImportPlan) -> None:
    """Refuses jobs without a user, which would usually run as root, or without the time zone of their host."""
    if lines := [one.line.entry.line for one in plan.planned if not one.line.traits.user]:
        advice = "give --user with the crontab's owner; if the lines have a user column, give --system"
        raise Failure(f"no user is named to run line {lines[0]}", exit_code=USAGE, advice=advice)
    if plan.lacks_time_zone:
        advice = "give --tz with the host's time zone, such as UTC or Europe/Berlin"
        raise Failure("a first import needs the time zone in which cron runs the lines", exit_code=USAGE, advice=advice)


def _check_names(plan: ImportPlan, mode: Mode) -> None:
    """Refuses to write a file whose `apply` would create second jobs beside those that still have other names."""
    jobs = [*plan.gone, *(one.job for one in plan.planned if one.job)]
    is_pending = any(one.is_renamed for one in plan.planned) or any(job.has_hashed_name for job in jobs)
    if is_pending and (mode.dry_run or not mode.sync):
        message = "--write: some jobs need new names first, which raftsched apply cannot give them"
        raise Failure(message, exit_code=USAGE, advice="import with --sync, and without --plan")


def _write(path: Path, plan: ImportPlan, namespace: str, *, is_offline: bool) -> list[Remark]:
    """Writes the file unless a line is refused. Returns the warnings."""
    if plan.refused:
        return [Remark(0, "", f"{path} was not written, because it would lack the jobs of the refused lines")]
    _check_required(plan)
    write_plan(path, plan, namespace)
    warning = (
        f"{path} was written without asking the cluster. If this crontab has been imported before, its jobs may have "
        "other names there, and options such as --jitter that applying the file would remove; write it with --plan or "
        "--sync instead of --dry-run"
    )
    return [Remark(0, "", warning)] if is_offline else []


def _delta(milliseconds: int | None) -> timedelta | None:
    return timedelta(milliseconds=milliseconds) if milliseconds else None
