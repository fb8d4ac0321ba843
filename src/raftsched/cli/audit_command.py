"""`raftsched audit`: lists the audit trail, which records who changed what, and when."""

from zoneinfo import ZoneInfo

import click

from raftsched.cli.connection import Connection
from raftsched.cli.parsing.names import JOB, any_namespace
from raftsched.cli.parsing.values import NON_EMPTY, ZONE, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.responses import print_list, table
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.search.filter_options import past_time
from raftsched.client import AuditChange, AuditRecord


@click.command("audit", epilog=EXIT_CODES_HELP)
@click.argument("subject", type=JOB, required=False, metavar="[JOB]")
@click.option("--job", type=JOB, metavar="JOB", help="Match one job by its id or name, like the argument.")
@click.option(
    "--namespace",
    type=any_namespace,
    metavar="TEXT",
    default="",
    help="Match this namespace.  [default: all; a job's name is looked up in the namespace default]",
)
@click.option("--caller", type=NON_EMPTY, metavar="NAME", help="Match this caller; ann also finds ann@host and CN=ann.")
@click.option(
    "--action",
    type=NON_EMPTY,
    metavar="NAME",
    help="Match an action such as job.pause, or a word such as job or pause.",
)
@click.option("--exclude-creates", is_flag=True, help="Omit job.create, and all changes of named schedules.")
@click.option("--since", metavar="TIME", help="Show changes from this time on: '12h', 'yesterday 22:00'.")
@click.option("--until", metavar="TIME", help="Show only changes before this time.")
@click.option("--tz", type=ZONE, metavar="ZONE", help="Time zone of times without an offset.")
@click.option("--limit", type=WholeNumber(1), default=50, show_default=True, help="Maximum number of rows.")
@connects_and_watches
def audit(
    connection: Connection,
    subject: int | str | None,
    job: int | str | None,
    namespace: str,
    caller: str | None,
    action: str | None,
    exclude_creates: bool,
    since: str | None,
    until: str | None,
    tz: ZoneInfo | None,
    limit: int,
) -> None:
    """List changes with their callers, newest first.

    A caller's name is authenticated by its certificate or token. A name labelled "stated" is not authenticated: the
    client took it from RAFTSCHED_CALLER, or else sent user@host.

    \b
    Examples:
      raftsched audit nightly
      raftsched audit --caller ann --since 12h
      raftsched audit --action job.delete
    """
    if subject and job:
        raise click.UsageError("give the job either as the argument or with --job")
    job = subject or job
    with connection.client() as client:
        records = client.audit(
            job,
            namespace=namespace,
            caller=caller or "",
            action=action or "",
            exclude_creates=exclude_creates,
            since=past_time(since, tz, "--since") if since else None,
            until=past_time(until, tz, "--until") if until else None,
            linearizable=True,
        )
        columns = ("time", "action", "subject", "caller", "changes")
        print_list(connection, "records", records, limit, table(columns, _row, empty="no recorded change matches"))


def _row(one: AuditRecord) -> tuple[object, ...]:
    return one.time, one.action, _subject(one), one.caller, "\n".join(map(_change, one.changes))


def _subject(record: AuditRecord) -> str:
    kind = record.action.partition(".")[0]
    if kind in ("bulk", "node"):
        return f"{'bulk action' if kind == 'bulk' else kind} {record.name}"
    name = record.name if record.namespace in ("", "default") else f"{record.namespace}/{record.name}"
    jobs = f"job {record.job_id}" if record.job_id else ""
    if record.job_count > 1:
        jobs += f" and {record.job_count - 1:,} more"
    if not record.name:
        return jobs
    return f"{name} ({jobs})" if jobs else name


def _change(change: AuditChange) -> str:
    if change.before is None:
        return f"{change.field}={change.after}"
    return f"{change.field}: {change.before or 'unset'} → {change.after or 'unset'}"
