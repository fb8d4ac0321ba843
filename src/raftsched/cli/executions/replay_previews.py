"""Shows what `raftsched dead-letter replay` would do with a journal, before it does it, and what a new run repeats."""

import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import islice
from shlex import quote

import click

from raftsched.cli.connection import Connection
from raftsched.cli.parsing import input_warnings
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.printing.output import print_json
from raftsched.client import (
    Execution,
    ExecutionNotFound,
    ExecutionState,
    JobNotFound,
    JournalEntryType,
    JournalOutcome,
    NotDeadLetter,
    RaftschedError,
    ReplayPreview,
    SyncClient,
    WorkflowNotFound,
)
from raftsched.common.escapes import escape_controls
from raftsched.model.phrases import NOT_UNDONE, counted

_ENTRIES_READ = 1_000
_STEPS_NAMED = 10
_FINISHED = (JournalOutcome.DONE, JournalOutcome.RESULT_LOST)


@dataclass(frozen=True, slots=True)
class Choice:
    """What the operator has chosen to do with a journal, as the arguments of `Client.replay`."""

    from_entry: str
    afresh: bool
    keep_journal: bool


def print_dry_run(connection: Connection, client: SyncClient, execution_ids: Sequence[int], choice: Choice) -> None:
    previews = {number: _preview(client, number, choice) for number in execution_ids}
    if connection.as_json:
        print_json({"previews": [{"execution_id": number, **asdict(one)} for number, one in previews.items()]})
        return
    for number, preview in previews.items():
        click.echo(
            _text(number, preview, afresh=choice.afresh) or f"would replay {number}, and repeat no finished step"
        )


def warn(client: SyncClient, execution_ids: Sequence[int], choice: Choice) -> None:
    """Prints a warning for each dead letter whose replay may not help, or forgets signals."""
    for number in execution_ids:
        try:
            preview = _preview(client, number, choice)
        except (ExecutionNotFound, NotDeadLetter):
            # The replay reports that itself, or returns the id of the earlier replay.
            continue
        if not preview.is_refused and (preview.warning or preview.forgotten_signals or preview.outdated_signals):
            click.echo(_text(number, preview, afresh=choice.afresh, is_replayed=True), err=True)


def _preview(client: SyncClient, execution_id: int, choice: Choice) -> ReplayPreview:
    preview = client.preview_replay(execution_id, from_entry=choice.from_entry, afresh=choice.afresh)
    if choice.keep_journal and preview.can_keep_journal:
        return replace(preview, is_refused=False, warning="")
    return preview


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


def confirm_new_run(connection: Connection, client: SyncClient, executions: Callable[[], list[Execution]]) -> None:
    """Points from a trigger to the replay of each dead flow among the executions. On a terminal, it also asks.

    Raises Failure.
    """
    try:
        dead_flows = [one for one in executions() if one.state is ExecutionState.DEAD_LETTER and one.journal]
        notes = [_new_run_note(client, one.id) for one in dead_flows if not (one.replayed_as or one.discarded)]
    except (JobNotFound, WorkflowNotFound, ExecutionNotFound):
        # The trigger reports that itself, or is the repeat of a request whose job is gone.
        return
    except RaftschedError as error:
        input_warnings.warn(f"the newest run could not be read: {error}")
        return
    if notes and not connection.as_json and sys.stdin.isatty() and sys.stderr.isatty():
        click.echo("\n".join(notes), err=True)
        if not click.confirm("Start a new run?", err=True):
            raise Failure("nothing was changed")
    else:
        for note in notes:
            input_warnings.warn(note)


def _new_run_note(client: SyncClient, execution_id: int) -> str:
    entries = islice(client.journal(execution_id), _ENTRIES_READ)
    steps = [one.name for one in entries if one.type is JournalEntryType.STEP and one.outcome in _FINISHED]
    named = ", ".join(steps[:_STEPS_NAMED]) + (" and more" if len(steps) > _STEPS_NAMED else "")
    return escape_controls(
        f"`raftsched dead-letter replay {execution_id}` continues the flow that has failed. A new run repeats its "
        f"children and finished steps{f': {named}' if steps else ''}. If the new run takes its place, discard the dead "
        "letter, so that nobody replays it too"
    )


def _text(execution_id: int, preview: ReplayPreview, *, afresh: bool = False, is_replayed: bool = False) -> str:
    return "\n".join(map(escape_controls, _lines(execution_id, preview, afresh=afresh, is_replayed=is_replayed)))


def _lines(execution_id: int, preview: ReplayPreview, *, afresh: bool, is_replayed: bool) -> Iterator[str]:
    if preview.finished_steps:
        yield f"{counted(len(preview.finished_steps), 'finished step')} can run again:"
        yield from (f"  {name}" for name in preview.finished_steps)
    if afresh and preview.forgotten_entries:
        yield f"The replay of {execution_id} starts over. Any children run again as new jobs, with all their steps."
    elif entries := preview.forgotten_entries:
        forgets = f"The replay forgets {entries:,} {'entry' if entries == 1 else 'entries'} of the journal"
        yield f"{forgets}." if preview.finished_steps else f"{forgets}, and no finished step."
    for name in preview.forgotten_signals or filter(None, [preview.forgotten_signal]):
        yield f'It also forgets the signal "{name}", so send that again after the replay.'
    if preview.outdated_signals and not preview.is_refused:
        signals = counted(preview.outdated_signals, "signal")
        yield f"The replay of {execution_id} forgets {signals} for the old payload. Send again what still applies."
    if preview.warning:
        yield f"{'refused' if preview.is_refused else 'warning'}: dead letter {execution_id}: {preview.warning}"
    if preview.suggested_entry:
        advice = "If the replay fails too, replay that" if is_replayed else "To make that call again, replay it"
        yield f"{advice} with --from {quote(preview.suggested_entry)}"
    if preview.finished_steps or preview.suggested_entry:
        yield f"{NOT_UNDONE}."
