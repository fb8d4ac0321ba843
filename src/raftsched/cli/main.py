"""The entry point of the `raftsched` command: defines the global options, and registers every subcommand.

Subcommands are given as "module:attribute" strings, and are imported only when they are used.
"""

import functools
from pathlib import Path

import click

import raftsched
from raftsched.cli.connection import Connection, connection_options, tls_paths
from raftsched.cli.help_sections import MainGroup
from raftsched.cli.parsing.input_warnings import print_warnings
from raftsched.cli.parsing.values import HomePath, Keyword
from raftsched.cli.printing.exit_codes import EXIT_CODES_TABLE
from raftsched.model.id_or_name import BY

_PATH = HomePath(path_type=Path)


def _print_version(context: click.Context, _option: click.Parameter, is_given: bool) -> None:
    if is_given and not context.resilient_parsing:
        click.echo(f"raftsched, version {raftsched.__version__}")
        context.exit()


@click.group(
    "raftsched",
    cls=MainGroup,
    epilog=EXIT_CODES_TABLE,
    context_settings={"max_content_width": 110, "help_option_names": ["-h", "--help"]},
)
@click.option(
    "-V",
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_version,
    help="Show the version and exit.",
)
@functools.partial(connection_options, envvar="RAFTSCHED_NODES")
@click.option(
    "--tls-certificate",
    type=_PATH,
    envvar="RAFTSCHED_TLS_CERTIFICATE",
    help="PEM file with this client's certificate, for nodes with TLS.",
)
@click.option("--tls-key", type=_PATH, envvar="RAFTSCHED_TLS_KEY", help="PEM file with the certificate's private key.")
@click.option(
    "--tls-authority",
    type=_PATH,
    envvar="RAFTSCHED_TLS_AUTHORITY",
    help="PEM file with the CA that signed the nodes' certificates.",
)
@click.option(
    "--by",
    type=Keyword(BY),
    envvar="RAFTSCHED_BY",
    help="Treat a job or workflow that is given as digits as an id, or as a name.",
)
@click.pass_context
def main(
    context: click.Context,
    /,
    nodes: tuple[str, ...],
    timeout_ms: int | None,
    as_json: bool,
    **_others: object,
) -> None:
    """A distributed job scheduler that needs no separate database, broker or ZooKeeper.

    \b
    See it work:        raftsched demo
    Try it here:        raftsched dev
    Check the cluster:  raftsched cluster status
    Run your handlers:  raftsched worker module:app
    Register a job:     raftsched job create reports.nightly --cron "0 2 * * *"
    Run it for real:    raftsched cluster init --help
    Tab completion:     eval "$(_RAFTSCHED_COMPLETE=bash_source raftsched)"
    """
    context.obj = Connection(nodes, timeout_ms, as_json, tls_paths(context.params))


main.result_callback()(print_warnings)
main.add_section("Start", ["local.demo_command:demo"], ["local.dev_command:dev"], ["worker.command:worker"])
main.add_section(
    "Define work",
    [
        "jobs.commands:job",
        *(f"jobs.lifecycle_commands:{name}" for name in ("delete", "pause", "resume", "reschedule", "trigger")),
        "jobs.update_command:update",
        "executions.retry_commands:retry_job",
        "executions.journal_commands:job_journal",
        "executions.logs_commands:job_logs",
        "jobs.child_commands:job_tree",
        "jobs.child_commands:signal_job",
        "jobs.occurrence_commands:occurrences",
        "search.list_commands:list_jobs",
    ],
    ["workflows.commands:workflow"],
    ["apply.command:apply"],
    ["crontab.commands:crontab"],
    ["schedules.commands:schedule"],
    ["calendars.commands:calendar"],
    ["queues.limit_commands:limit"],
)
main.add_section(
    "Investigate",
    ["why_command:why"],
    ["executions.failures_command:failures"],
    ["queues.tasks_command:tasks"],
    ["hosts.command:hosts"],
    [
        "executions.commands:execution",
        "search.list_commands:list_executions",
        "executions.retry_commands:retry_execution",
        "executions.journal_commands:execution_journal",
        "executions.logs_commands:execution_logs",
        "jobs.child_commands:execution_tree",
        "jobs.child_commands:signal_execution",
    ],
    ["audit_command:audit"],
    ["events_command:events"],
    ["alert_commands:alert"],
)
main.add_section(
    "Intervene",
    ["executions.dead_letter_commands:dead_letter", "search.list_commands:list_dead_letters"],
    ["queues.commands:queue"],
    ["jobs.backfill_commands:backfill"],
    ["bulk.commands:bulk"],
)
main.add_section(
    "Operate",
    ["node.command:node"],
    [
        "cluster.commands:cluster",
        "setup.command:init",
        *(f"cluster.membership_commands:{name}" for name in ("add", "remove", "transfer")),
        "cluster.verify_command:verify",
        "cluster.backup_commands:backup",
    ],
    ["host.commands:host"],
    ["certs.commands:certs"],
    ["access.token_commands:token"],
    ["access.auth_commands:auth"],
    ["node.repair_command:repair"],
    ["node.shrink_command:shrink"],
    ["node.erase_command:erase"],
    ["node.salvage_command:salvage"],
    ["cluster.backup_commands:restore"],
)


if __name__ == "__main__":
    main()
