"""The command `raftsched`: puts the commands together."""

import functools
from pathlib import Path

import click

from raftsched.cli.alert_commands import alert
from raftsched.cli.apply.command import apply
from raftsched.cli.audit_command import audit
from raftsched.cli.backfill_commands import backfill
from raftsched.cli.backup_commands import backup, restore
from raftsched.cli.bulk_commands import bulk
from raftsched.cli.calendar_commands import calendar
from raftsched.cli.cluster_commands import cluster
from raftsched.cli.connection import Connection, connection_options
from raftsched.cli.crontab_commands import crontab
from raftsched.cli.dead_letter_commands import dead_letter
from raftsched.cli.demo_command import demo
from raftsched.cli.dev_command import dev
from raftsched.cli.events_command import events
from raftsched.cli.execution_commands import execution
from raftsched.cli.failures import EXIT_CODES_TABLE
from raftsched.cli.failures_command import failures
from raftsched.cli.help_sections import MainGroup
from raftsched.cli.input_warnings import print_warnings
from raftsched.cli.job_commands import job
from raftsched.cli.lifecycle_commands import delete, pause, reschedule, resume, trigger
from raftsched.cli.limit_commands import limit
from raftsched.cli.list_commands import list_dead_letters, list_executions, list_jobs
from raftsched.cli.membership_commands import add, remove, transfer
from raftsched.cli.node_command import node
from raftsched.cli.occurrence_commands import occurrences
from raftsched.cli.queue_commands import queue
from raftsched.cli.repair_command import repair
from raftsched.cli.schedule_commands import schedule
from raftsched.cli.update_command import update
from raftsched.cli.values import HomePath
from raftsched.cli.verify_command import verify
from raftsched.cli.why_command import why
from raftsched.cli.worker_command import worker
from raftsched.cli.workflow_commands import workflow
from raftsched.node.config import TlsFiles
from raftsched.version import VERSION

_PATH = HomePath(path_type=Path)


@click.group(
    "raftsched",
    cls=MainGroup,
    epilog=EXIT_CODES_TABLE,
    context_settings={"max_content_width": 110, "help_option_names": ["-h", "--help"]},
)
@click.version_option(VERSION, "-V", "--version", prog_name="raftsched")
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
    help="PEM file with the authority that signed the nodes' certificates.",
)
@click.pass_context
def main(
    context: click.Context,
    nodes: tuple[str, ...],
    timeout_ms: int | None,
    as_json: bool,
    tls_certificate: Path | None,
    tls_key: Path | None,
    tls_authority: Path | None,
) -> None:
    """A distributed job scheduler that needs no database, broker or ZooKeeper beside it.

    \b
    See it work:        raftsched demo
    Try it here:        raftsched dev
    Check the cluster:  raftsched cluster status
    Run your handlers:  raftsched worker module:app
    Register a job:     raftsched job create reports.nightly --cron "0 2 * * *"
    Run it for real:    raftsched node --help
    Tab completion:     eval "$(_RAFTSCHED_COMPLETE=bash_source raftsched)"
    """
    tls = None
    if tls_certificate and tls_key and tls_authority:
        tls = TlsFiles(tls_certificate, tls_key, tls_authority)
    elif tls_certificate or tls_key or tls_authority:
        raise click.UsageError("TLS needs all of --tls-certificate, --tls-key and --tls-authority")
    context.obj = Connection(nodes, timeout_ms, as_json, tls)


main.result_callback()(print_warnings)
main.add_section("Start", demo, dev, worker)
main.add_section("Define work", job, workflow, apply, crontab, schedule, calendar, limit)
main.add_section("Find out", why, failures, execution, audit, events, alert)
main.add_section("Step in", dead_letter, queue, backfill, bulk)
main.add_section("Operate", node, cluster, repair, restore)
for command in (delete, pause, resume, reschedule, trigger, update, occurrences):
    job.add_command(command)
job.add_command(list_jobs)
execution.add_command(list_executions)
dead_letter.add_command(list_dead_letters)
for command in (add, remove, transfer, verify, backup):
    cluster.add_command(command)


if __name__ == "__main__":
    main()
