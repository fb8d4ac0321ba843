"""`raftsched bulk`: lists, waits for and cancels bulk actions.

A bulk action applies one operation, such as a replay, to everything that matches a filter. The cluster runs it in the
background. `options.py` starts one.
"""

import sys

import click
from rich.console import Console

from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.values import WholeNumber
from raftsched.cli.printing.exit_codes import ERROR, EXIT_CODES_HELP
from raftsched.cli.printing.output import print_facts, print_json, print_table
from raftsched.cli.printing.responses import print_list, print_response, table
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import BulkAction, BulkKind, BulkState, RaftschedError, SyncClient
from raftsched.model.phrases import counted

# The words that messages use for each kind of action: the verb, its past participle, and its object.
WORDS = {
    BulkKind.UNSPECIFIED: ("change", "changed", "item"),
    BulkKind.REPLAY_DEAD_LETTERS: ("replay", "replayed", "dead letter"),
    BulkKind.DISCARD_DEAD_LETTERS: ("discard", "discarded", "dead letter"),
    BulkKind.CANCEL_EXECUTIONS: ("cancel", "cancelled", "execution"),
    BulkKind.PAUSE_JOBS: ("pause", "paused", "job"),
    BulkKind.RESUME_JOBS: ("resume", "resumed", "job"),
    BulkKind.CANCEL_JOBS: ("cancel", "cancelled", "job"),
    BulkKind.DELETE_JOBS: ("delete", "deleted", "job"),
}
# The interval between progress updates: for the bar on a terminal, and for plain lines elsewhere.
_BAR_EVERY_S = 0.5
_LINE_EVERY_S = 10.0


@click.group("bulk", epilog=EXIT_CODES_HELP)
def bulk() -> None:
    """Follow and cancel bulk actions.

    A filter starts a bulk action in these commands: dead-letter replay and discard, execution cancel, and job pause,
    resume, cancel and delete.
    """


@bulk.command("list", epilog=EXIT_CODES_HELP)
@click.option("--limit", type=WholeNumber(1), default=20, show_default=True, help="Maximum number of rows.")
@connects_and_watches
def list_actions(connection: Connection, limit: int) -> None:
    """List bulk actions, newest first.

    \b
    Example:
      raftsched bulk list
    """
    with connection.client() as client:
        show = table(
            ("id", "state", "progress", "refused", "started", "caller"), _row, empty="there are no bulk actions"
        )
        print_list(connection, "actions", client.bulk_actions(linearizable=True), limit, show)


def _row(one: BulkAction) -> tuple[object, ...]:
    return one.id, one.state, _progress(one), one.refused, one.create_time, one.caller


@bulk.command("get", epilog=EXIT_CODES_HELP)
@click.argument("action_id", type=WholeNumber(1))
@click.option("--wait", is_flag=True, help="Show the progress until the action ends.")
@connects_and_watches
def get(connection: Connection, action_id: int, wait: bool) -> None:
    """Show a bulk action with its progress.

    With --wait, the command exits with 1 if the action was cancelled or some items were refused.

    \b
    Example:
      raftsched bulk get 7 --wait
    """
    with connection.client() as client:
        action = client.get_bulk_action(action_id, linearizable=True)
        if wait:
            report(connection, follow(connection, client, action))
        elif connection.as_json:
            print_json(action)
        else:
            print_facts(
                [
                    ("id", action.id),
                    ("state", action.state),
                    ("progress", _progress(action)),
                    ("filter", action.filter),
                    ("note", action.note),
                    ("caller", action.caller),
                    ("started", action.create_time),
                    ("ended", action.end_time),
                ]
            )
            _print_refusals(action)


@bulk.command("cancel", epilog=EXIT_CODES_HELP)
@click.argument("action_id", type=WholeNumber(1))
@connects
def cancel(connection: Connection, action_id: int) -> None:
    """Stop a bulk action.

    Changes that it has already made are not undone. Repeating the command is harmless.

    \b
    Example:
      raftsched bulk cancel 7
    """
    with connection.client() as client:
        action = client.cancel_bulk_action(action_id)
    print_response(connection, action, _summary(action))


def follow(connection: Connection, client: SyncClient, action: BulkAction) -> BulkAction:
    """Waits for the action's end, and shows its progress on standard error."""
    # Imported here, because it would slow down the start of every `job` command.
    from rich.progress import Progress

    has_bar = sys.stderr.isatty() and not connection.as_json
    bar = Progress(console=Console(stderr=True, quiet=not has_bar), transient=True, disable=not has_bar)
    task = bar.add_task(_progress(action), total=1)
    try:
        with bar:
            while action.state is BulkState.RUNNING:
                action = client.wait_bulk_action(action.id, timeout_s=_BAR_EVERY_S if has_bar else _LINE_EVERY_S)
                bar.update(task, description=_progress(action), completed=action.progress)
                if action.state is BulkState.RUNNING and not has_bar and not connection.as_json:
                    click.echo(_summary(action), err=True)
    except (KeyboardInterrupt, RaftschedError):
        if not connection.as_json:
            click.echo(_next_steps(action), err=True)
        raise
    return action


def report(connection: Connection, action: BulkAction) -> None:
    """Prints the action's outcome so far. Exits with 1 if the action was cancelled or some items were refused."""
    if connection.as_json:
        print_json(action)
    else:
        click.echo(_summary(action))
        _print_refusals(action)
        if action.state is BulkState.RUNNING:
            click.echo(_next_steps(action))
    if action.refused or action.state is BulkState.CANCELLED:
        raise SystemExit(ERROR)


def _progress(action: BulkAction) -> str:
    _, done, noun = WORDS[action.kind]
    if action.expected is None or action.expected <= action.changed:
        return f"{done} {counted(action.changed, noun)}"
    return f"{done} {action.changed:,} of {counted(action.expected, noun)}"


def _summary(action: BulkAction) -> str:
    return f"bulk action {action.id} is {action.state.lower()}: {_progress(action)}"


def _next_steps(action: BulkAction) -> str:
    return (
        f"the action continues in the cluster\n  follow: raftsched bulk get {action.id} --wait\n"
        f"  stop:   raftsched bulk cancel {action.id}"
    )


def _print_refusals(action: BulkAction) -> None:
    if action.refusals:
        _, _, noun = WORDS[action.kind]
        rows = ((one.id, one.message) for one in action.refusals)
        some = f"; the first {len(action.refusals)}" if action.refused > len(action.refusals) else ""
        print_table((noun, "reason"), rows, empty="", title=f"\n{action.refused:,} refused{some}")
