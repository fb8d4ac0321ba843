"""The entry point of the `raftsched` command: defines the global options, and registers every subcommand.

Subcommands are given as "module:attribute" strings, and are imported only when they are used.
"""

import functools
from pathlib import Path

import click

import raftsched
from raftsched.cli.connection_options import connection_options
from raftsched.cli.main_group import LazyCommand, MainGroup
from raftsched.cli.parsing.input_warnings import print_warnings
from raftsched.cli.parsing.values import HomePath, Keyword
from raftsched.common.installation import OPERATOR_MODULES, SERVER_MODULES
from raftsched.model.id_or_name import BY

_PATH = HomePath(path_type=Path)
_EXIT_CODES_TABLE = """\b
Exit codes:
  0  success
  1  some items were refused, the work of --wait has failed, or an error
     that is not listed below
  2  wrong usage, or a value that the cluster does not allow
  3  no such job, name, execution, backfill, workflow, calendar or node
  4  conflict with the current state, such as a taken name, a reused
     request id, a running or finished job, or a calendar in use
  5  no node reachable, no quorum, or overloaded: try again
"""


def _print_version(context: click.Context, _option: click.Parameter, is_given: bool) -> None:
    if is_given and not context.resilient_parsing:
        click.echo(f"raftsched, version {raftsched.__version__}")
        context.exit()


@click.group(
    "raftsched",
    cls=MainGroup,
    epilog=_EXIT_CODES_TABLE,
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
    # The import is lazy, so that --help does not load the client.
    from raftsched.cli.connection import Connection, tls_paths

    context.obj = Connection(nodes, timeout_ms, as_json, tls_paths(context.params))


main.result_callback()(print_warnings)

# The three kinds of commands differ in the dependencies that they need.
_sdk_command = functools.partial(LazyCommand, needs=())
_operator_command = functools.partial(LazyCommand, needs=OPERATOR_MODULES)
_server_command = functools.partial(LazyCommand, needs=SERVER_MODULES)

main.add_section(
    "Start",
    _server_command("Show that no job is lost when the leader is killed.", "local.demo_command:demo"),
    _server_command("Run a whole cluster on this machine, until Ctrl-C.", "local.dev_command:dev"),
    _sdk_command("Run a worker, until SIGTERM or Ctrl-C.", "worker.command:worker"),
)
main.add_section(
    "Define work",
    _operator_command(
        "Register, inspect, change and cancel jobs.",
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
    ),
    _server_command("Manage jobs that depend on each other.", "workflows.commands:workflow"),
    _server_command("Create or update the jobs of TOML, YAML or JSON files.", "apply.command:apply"),
    _server_command("Import crontab files.", "crontab.commands:crontab"),
    _server_command("Preview schedules, the coming load and clock changes.", "schedules.commands:schedule"),
    _server_command("Manage holidays and other times that schedules avoid.", "calendars.commands:calendar"),
    _operator_command("Limit the rate and concurrency of executions.", "queues.limit_commands:limit"),
)
main.add_section(
    "Investigate",
    _operator_command("Say why a job does not run, did not run, or failed.", "why_command:why"),
    _operator_command(
        "Show failures by task and cause, the most frequent first.", "executions.failures_command:failures"
    ),
    _operator_command("Show which task has become slower, fails or waits.", "queues.tasks_command:tasks"),
    _operator_command("Show on which hosts jobs failed or did not run.", "hosts.command:hosts"),
    _operator_command(
        "List, inspect, retry and cancel executions.",
        "executions.commands:execution",
        "search.list_commands:list_executions",
        "executions.retry_commands:retry_execution",
        "executions.journal_commands:execution_journal",
        "executions.logs_commands:execution_logs",
        "jobs.child_commands:execution_tree",
        "jobs.child_commands:signal_execution",
    ),
    _operator_command("List changes with their callers, newest first.", "audit_command:audit"),
    _operator_command("Follow the changes of jobs, executions and alerts.", "events_command:events"),
    _operator_command("List alerts, and manage their rules and channels.", "alert_commands:alert"),
)
main.add_section(
    "Intervene",
    _operator_command("End a pace, an open circuit breaker or an ejection.", "queues.circuit_commands:circuit"),
    _operator_command(
        "List, replay and discard permanently failed executions.",
        "executions.dead_letter_commands:dead_letter",
        "search.list_commands:list_dead_letters",
    ),
    _operator_command("Show, pause and resume queues.", "queues.commands:queue"),
    _operator_command("Run a recurring job for past times that it missed.", "jobs.backfill_commands:backfill"),
    _operator_command("Follow and cancel bulk actions.", "bulk.commands:bulk"),
)
main.add_section(
    "Operate",
    _server_command("Run one node of a cluster, until SIGTERM or Ctrl-C.", "node.command:node"),
    _server_command(
        "Inspect, resize, verify and back up the cluster.",
        "cluster.commands:cluster",
        "setup.command:init",
        *(f"cluster.membership_commands:{name}" for name in ("add", "remove", "transfer")),
        "cluster.verify_command:verify",
        "cluster.backup_commands:backup",
    ),
    _sdk_command("Let a machine join as a shell worker.", "host.commands:host"),
    _server_command("Create and renew certificates and cluster secrets.", "certs.commands:certs"),
    _server_command("Create, list and revoke tokens.", "access.token_commands:token"),
    _operator_command("Switch the checks of tokens and roles on or off.", "access.auth_commands:auth"),
    _server_command("Prepare a corrupt node to be rebuilt by the others.", "node.repair_command:repair"),
    _server_command("Return a stopped node's unused space to the disk.", "node.shrink_command:shrink"),
    _server_command("Erase deleted data from a stopped node's files.", "node.erase_command:erase"),
    _server_command("Write a backup of a stopped node to FILE.", "node.salvage_command:salvage"),
    _server_command("Create a data directory for a NEW cluster from a backup.", "cluster.backup_commands:restore"),
)


if __name__ == "__main__":
    main()
