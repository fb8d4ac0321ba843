"""`raftsched events`: streams the change feed, the cluster's ordered record of job, execution and alert events."""

import json

import click

from raftsched.cli.connection import Connection, connects_to_read
from raftsched.cli.parsing.names import JOB, QUEUE, any_namespace
from raftsched.cli.parsing.values import NON_EMPTY, WholeNumber, enum_choice
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import to_json_value
from raftsched.client import Event, EventType
from raftsched.common.escapes import escape_controls


@click.command("events", epilog=EXIT_CODES_HELP)
@click.option(
    "--type",
    "types",
    type=enum_choice(EventType),
    multiple=True,
    metavar="TYPE",
    help="Match events of this type, such as job_created or execution_dead_letter; repeat for several.",
)
@click.option(
    "--job", "jobs", type=JOB, multiple=True, metavar="JOB", help="Match this id or name; repeat for several."
)
@click.option(
    "--namespace",
    type=any_namespace,
    metavar="TEXT",
    help="Match this namespace.  [default: all, and the cluster's alarms]",
)
@click.option("--queue", type=QUEUE, help="Match this queue.")
@click.option("--handler", type=NON_EMPTY, help="Match this handler.")
@click.option("--after", type=WholeNumber(0), metavar="INDEX", help="Start after this log index.  [default: now]")
@click.option("--from-oldest", is_flag=True, help="Start with the oldest retained event.")
@click.option("--no-follow", is_flag=True, help="Print the retained events, and exit.")
@connects_to_read
def events(
    connection: Connection,
    types: tuple[str, ...],
    jobs: tuple[int | str, ...],
    namespace: str | None,
    queue: str | None,
    handler: str | None,
    after: int | None,
    from_oldest: bool,
    no_follow: bool,
) -> None:
    """Follow the changes of jobs, executions and alerts.

    Each line is one event, and begins with its log index. With --json, each line is a JSON document. If the node
    becomes unavailable, the command continues on another node.

    \b
    Examples:
      raftsched events
      raftsched events --job nightly-report --no-follow
      raftsched events --type execution_dead_letter --after 81234 --json
    """
    with connection.client() as client:
        last_index = next(client.watch()).index if no_follow else None
        for batch in client.watch(
            after_index=after,
            from_oldest=from_oldest or no_follow,
            types=[EventType(one.upper()) for one in types],
            namespace=namespace or "",
            queue=queue or "",
            handler=handler or "",
            jobs=jobs,
        ):
            if batch:
                click.echo(
                    "\n".join(json.dumps(to_json_value(one)) if connection.as_json else _line(one) for one in batch)
                )
            if last_index is not None and batch.index >= last_index:
                return


def _line(event: Event) -> str:
    parts = [str(event.index), f"{event.time.astimezone():%m-%d %H:%M:%S}", event.type.lower()]
    if event.alert is not None:
        return "  ".join([*parts, escape_controls(event.alert.message)])
    parts.append(f"{event.execution_id} of job {event.job_id}" if event.execution_id else str(event.job_id))
    parts.append(event.handler)
    if event.skip_reason is not None:
        parts.append(f"({event.skip_reason.lower()})")
    return "  ".join(parts)
