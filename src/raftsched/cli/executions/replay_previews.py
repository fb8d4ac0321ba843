"""Shows what `raftsched dead-letter replay` would do with a journal, before it does it."""

from collections.abc import Iterator, Sequence
from dataclasses import asdict
from shlex import quote

import click

from raftsched.cli.connection import Connection
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.printing.output import print_json
from raftsched.client import ExecutionNotFound, NotDeadLetter, ReplayPreview, SyncClient
from raftsched.common.escapes import escape_controls
from raftsched.model.phrases import NOT_UNDONE, counted


def print_dry_run(connection: Connection, client: SyncClient, execution_ids: Sequence[int], from_entry: str) -> None:
    previews = {number: client.preview_replay(number, from_entry=from_entry) for number in execution_ids}
    if connection.as_json:
        print_json({"previews": [{"execution_id": number, **asdict(one)} for number, one in previews.items()]})
        return
    for number, preview in previews.items():
        click.echo(_text(number, preview) or f"would replay {number}, and repeat no finished step")


def warn(client: SyncClient, execution_ids: Sequence[int]) -> None:
    """Prints a warning for each dead letter whose plain replay may not help."""
    for number in execution_ids:
        try:
            preview = client.preview_replay(number)
        except (ExecutionNotFound, NotDeadLetter):
            # The replay reports that itself, or returns the id of the earlier replay.
            continue
        if preview.warning:
            click.echo(_text(number, preview, is_replayed=True), err=True)


def confirm(connection: Connection, client: SyncClient, execution_id: int, from_entry: str, *, yes: bool) -> None:
    """Lists what the replay forgets, and asks before finished steps can run again. Raises Failure."""
    if client.get_execution(execution_id, linearizable=True).replayed_as:
        # The command is a repeat, which forgets nothing.
        return
    preview = client.preview_replay(execution_id, from_entry=from_entry)
    if not connection.as_json:
        click.echo(_text(execution_id, preview), err=True)
    if yes or not preview.finished_steps:
        return
    problem = f"this would forget the finished steps {', '.join(preview.finished_steps)}"
    unconfirmed = Failure(problem, exit_code=USAGE, advice="Add --yes to go ahead.")
    if connection.as_json:
        raise unconfirmed
    try:
        is_confirmed = click.confirm("Replay?", err=True)
    except click.Abort:
        click.echo(err=True)
        raise unconfirmed from None
    if not is_confirmed:
        raise Failure("nothing was changed")


def _text(execution_id: int, preview: ReplayPreview, *, is_replayed: bool = False) -> str:
    return "\n".join(map(escape_controls, _lines(execution_id, preview, is_replayed=is_replayed)))


def _lines(execution_id: int, preview: ReplayPreview, *, is_replayed: bool) -> Iterator[str]:
    if preview.finished_steps:
        yield f"{counted(len(preview.finished_steps), 'finished step')} can run again:"
        yield from (f"  {name}" for name in preview.finished_steps)
    if entries := preview.forgotten_entries:
        forgets = f"The replay forgets {entries:,} {'entry' if entries == 1 else 'entries'} of the journal"
        yield f"{forgets}." if preview.finished_steps else f"{forgets}, and no finished step."
    if preview.forgotten_signal:
        yield f'It also forgets the signal "{preview.forgotten_signal}", so send that again after the replay.'
    if preview.warning:
        yield f"warning: dead letter {execution_id}: {preview.warning}"
    if preview.suggested_entry:
        advice = "If the replay fails too, replay that" if is_replayed else "To make that call again, replay it"
        yield f"{advice} with --from {quote(preview.suggested_entry)}"
    if preview.finished_steps or preview.suggested_entry:
        yield f"{NOT_UNDONE}."
