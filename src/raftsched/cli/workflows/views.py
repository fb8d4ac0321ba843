"""The read-only workflow commands: `raftsched workflow list`, `get` and `history`."""

import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from itertools import islice
from typing import Any
from zoneinfo import ZoneInfo

import click

from raftsched.cli.connection import Connection
from raftsched.cli.parsing.names import any_namespace, workflow_argument
from raftsched.cli.parsing.values import NON_EMPTY, ZONE, WholeNumber, enum_choice
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import cell, print_facts, print_json, print_table, shortened
from raftsched.cli.printing.responses import print_list, table
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.schedules.options import time_or_delay
from raftsched.client import NodeRun, RunState, WorkflowInfo, WorkflowRun, WorkflowState
from raftsched.model.error_patterns import cause_line


@click.command("list", epilog=EXIT_CODES_HELP)
@click.option(
    "--namespace", type=any_namespace, metavar="TEXT", default="", help="Match this namespace.  [default: all]"
)
@click.option("--state", type=enum_choice(WorkflowState), help="Match workflows in this state.")
@click.option("--search", default="", metavar="TEXT", help="Match a part of the workflow's name.")
@click.option("--limit", type=WholeNumber(0), default=100, show_default=True, help="Maximum number of rows (0: all).")
@connects_and_watches
def list_workflows(connection: Connection, namespace: str, state: str | None, search: str, limit: int) -> None:
    """List workflows with their last runs, newest first.

    A workflow without a name shows its first step in brackets.

    \b
    Examples:
      raftsched workflow list
      raftsched workflow list --state paused
    """
    with connection.client() as client:
        wanted = WorkflowState((state or "unspecified").upper())
        listed = client.workflows(namespace=namespace, state=wanted, search=search, linearizable=True)
        columns = ("id", "name", "state", "nodes", "last run", "next run", "namespace")
        show = table(columns, _workflow_row, empty="no workflow matches")
        print_list(connection, "workflows", listed, limit or sys.maxsize, show)


def _workflow_row(one: WorkflowInfo) -> tuple[object, ...]:
    name, last_state = one.name or f"({one.first_node})", one.last_run and one.last_run.state
    return one.id, name, _shown_state(one), one.node_count, last_state, one.next_run_time, one.namespace


@click.command("get", epilog=EXIT_CODES_HELP)
@workflow_argument
@click.option(
    "--at",
    type=NON_EMPTY,
    metavar="TIME",
    help="Show the newest run at or before this time.  [default: the newest run]",
)
@click.option("--tz", type=ZONE, metavar="ZONE", help="Time zone of --at, if it has no offset.")
@connects_and_watches
def get(connection: Connection, workflow_id: int | str, namespace: str, at: str | None, tz: ZoneInfo | None) -> None:
    """Show a workflow, and each step's state in one run.

    \b
    Examples:
      raftsched workflow get etl
      raftsched workflow get etl --at "1d ago"
      raftsched workflow get 17 --json
    """
    when = time_or_delay(at, tz, "--at") if at else None
    until = when if when is None or isinstance(when, datetime) else datetime.now(UTC) + when
    with connection.client(namespace) as client:
        run = client.workflow_run(workflow_id, until, linearizable=True)
        # The run may belong to an earlier workflow of the same name, which `apply` has replaced. So the workflow is
        # fetched by the id that the run implies: a workflow's id is the lowest job id of its steps.
        workflow_id = min(node.job_id for node in run.nodes)
        info = client.get_workflow(workflow_id)
        nodes = list(client.workflow(workflow_id, page_size=1_000, linearizable=True)) if connection.as_json else []
    if connection.as_json:
        print_json({"id": workflow_id, "nodes": nodes, "workflow": info, "run": run})
    else:
        _print_run(info, run)


@click.command("history", epilog=EXIT_CODES_HELP)
@workflow_argument
@click.option("--limit", type=WholeNumber(0), default=20, show_default=True, help="Maximum number of rows (0: all).")
@connects_and_watches
def history(connection: Connection, workflow_id: int | str, namespace: str, limit: int) -> None:
    """List a workflow's runs, newest first.

    \b
    Examples:
      raftsched workflow history etl
    """
    with connection.client(namespace) as client:
        runs = list(
            islice(client.workflow_runs(workflow_id, page_size=min(limit, 1_000), linearizable=True), limit or None)
        )
    if connection.as_json:
        print_json({"runs": runs})
        return
    print_table(
        ("scheduled for", "state", "took", "failed", "nodes"),
        (
            (run.scheduled_for, run.state, _took(run.start_time, run.end_time), run.failed_nodes, _totals(run.counts))
            for run in runs
        ),
        empty="the workflow has had no run",
    )


def _shown_state(info: WorkflowInfo) -> WorkflowState | RunState:
    """COMPLETED only means that no further run will begin, but it reads like a success."""
    has_failed = info.last_run is not None and info.last_run.state is RunState.FAILED
    return RunState.FAILED if has_failed and info.state is WorkflowState.COMPLETED else info.state


def _print_run(info: WorkflowInfo, run: WorkflowRun) -> None:
    facts = {
        "workflow": info.id,
        "name": info.name,
        "application": info.application,
        "state": _shown_state(info),
        "pause note": info.pause_note,
        "cron": info.cron and f"{info.cron} in {info.time_zone}",
        "every": info.every,
        "next run": info.next_run_time,
        "run shown": f"{cell(run.scheduled_for).plain}, {run.state}",
    }
    print_facts(facts.items())
    click.echo()
    print_table(
        ("node", "state", "job", "execution", "took", "depends on", "rule", "error"),
        map(_node_row, run.nodes),
        empty="",
    )
    click.echo(f"{len(run.nodes)} nodes: {_totals(run.counts)}")


def _node_row(node: NodeRun) -> tuple[object, ...]:
    ran = node.execution
    execution, took, error = (ran.id, _took(ran.start_time, ran.end_time), ran.error) if ran else (None, None, "")
    return (
        node.name,
        node.state,
        node.job_id,
        execution,
        took,
        node.depends_on,
        node.rule if node.depends_on else "",
        shortened(cause_line(error)),
    )


def _took(start: datetime | None, end: datetime | None) -> object:
    return end - start if start and end and end >= start else None


def _totals(counts: Mapping[Any, int]) -> str:
    return ", ".join(f"{count} {state}" for state, count in sorted(counts.items()))
