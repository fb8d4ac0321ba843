"""`raftsched dead-letter replay` and `discard`. A dead letter is an execution that has failed permanently."""

from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

import click

from raftsched.cli.bulk.options import connects_in_bulk
from raftsched.cli.connection import Connection
from raftsched.cli.executions import replay_previews
from raftsched.cli.jobs.waiting import finish_command
from raftsched.cli.parsing.values import WholeNumber
from raftsched.cli.printing.exit_codes import ERROR, EXIT_CODES_HELP
from raftsched.cli.printing.output import print_table
from raftsched.cli.printing.responses import print_response
from raftsched.client import BulkKind, Execution, JobNotFound, JobState, RaftschedError, SyncClient
from raftsched.client.calls.execution_calls import BATCH_REPLAYS

# These error reasons concern a single dead letter of a batch: its job is cancelled, or it was discarded after `replay
# --all` had listed it.
_REFUSALS = ("ILLEGAL_TRANSITION", "NOT_DEAD_LETTER", "EXECUTION_NOT_FOUND")


@click.group("dead-letter", epilog=EXIT_CODES_HELP)
def dead_letter() -> None:
    """List, replay and discard permanently failed executions."""


@dead_letter.command("replay", epilog=EXIT_CODES_HELP)
@click.argument("execution_ids", type=WholeNumber(1), nargs=-1)
@click.option("--keep-progress", is_flag=True, help="Continue from the last progress of each dead letter.")
@click.option("--continue", "keep_journal", is_flag=True, help="Skip finished steps, although the payload has changed.")
@click.option("--afresh", is_flag=True, help="Start over: run all steps and children again, even finished ones.")
@click.option(
    "--from",
    "from_entry",
    metavar="STEP",
    help="Go back to this step, to the wait for this signal, or to a position such as @3, and continue from there. "
    "`raftsched execution journal` shows the positions.",
)
@connects_in_bulk(BulkKind.REPLAY_DEAD_LETTERS, "execution_ids", lists_all=True)
def replay(
    connection: Connection,
    execution_ids: tuple[int, ...],
    namespace: str,
    request_id: str | None,
    wait: bool,
    keep_progress: bool,
    keep_journal: bool,
    afresh: bool,
    from_entry: str | None,
    dry_run: bool,
    yes: bool,
) -> None:
    """Run dead letters again.

    Each dead letter gets a new execution at once, with a full set of attempts. Repeating the command starts nothing
    twice.

    A flow, a handler with steps, children or waits, continues where it failed: it repeats no finished step, and
    no failure that it has handled. With --afresh, it starts over: all steps run again, and its unfinished children are
    cancelled. With --from, one flow goes back to an earlier step or wait, and forgets what it has done from there on.
    The command then first lists the finished steps that can run again, and asks for confirmation. A forgotten wait
    needs its signal again. With ids, --dry-run only shows all this.

    After a change of its payload, a flow needs --continue, --from or --afresh, and cannot keep a wait that has returned
    a signal. A flow whose step has lost its result needs --from or --afresh.

    Dead letters of cancelled jobs cannot be replayed. With --all, the command lists them, replays the others and exits
    with 1. It does the same if a dead letter's job key has had a newer job, or its parent has handled the failure.

    With a filter, the command counts the matches, asks for confirmation, and starts a bulk action; see `raftsched
    bulk`. With --all and no other option, it instead replays directly and lists each new execution. For very many dead
    letters, use --all --yes, which starts a bulk action.

    With ids, --wait waits for the new executions to finish. With a filter, it waits until all of them have been
    created.

    \b
    Examples:
      raftsched dead-letter replay 1201 1207
      raftsched dead-letter replay 1201 --from charge
      raftsched dead-letter replay --all
      raftsched dead-letter replay --like 1201
      raftsched dead-letter replay --handler mail.send --since 12h --yes --wait
    """
    if from_entry is not None and (not from_entry or len(execution_ids) > 1 or afresh or keep_progress or keep_journal):
        raise click.UsageError(
            "--from takes a step of one dead letter, and excludes --afresh, --continue and --keep-progress"
        )
    choice = replay_previews.Choice(from_entry or "", afresh, keep_journal)
    refused: dict[int, str] = {}
    with connection.client() as client:
        if dry_run:
            replay_previews.print_dry_run(connection, client, execution_ids, choice)
            return
        if not execution_ids:
            dead_letters = [one.execution for one in client.dead_letters(namespace=namespace, linearizable=True)]
            replay_previews.warn(client, [one.id for one in dead_letters if one.journal], choice)
            pairs, refused = _replay_each(client, dead_letters, choice, keep_progress=keep_progress)
        else:
            if from_entry:
                replay_previews.confirm(connection, client, execution_ids[0], from_entry, yes=yes)
            else:
                replay_previews.warn(client, execution_ids, choice)
            replays = client.replay(execution_ids, keep_progress=keep_progress, request_id=request_id, **asdict(choice))
            pairs = list(zip(execution_ids, replays, strict=True))
    document: dict[str, Any] = {"replayed": [{"execution_id": before, "replayed_as": after} for before, after in pairs]}
    if refused:
        document["refused"] = [{"execution_id": number, "reason": reason} for number, reason in refused.items()]
    if not connection.as_json:
        print_table(
            ("dead letter", "replayed as"),
            pairs,
            empty="none was replayed" if refused else "there are no dead letters",
        )
        if refused:
            print_table(("dead letter", "not replayed"), refused.items(), empty="", title="\nrefused")
    finish_command(connection, document, lambda waiter: waiter.executions(new for _, new in pairs), wait=wait)
    if refused:
        raise SystemExit(ERROR)


def _replay_each(
    client: SyncClient, dead_letters: Sequence[Execution], choice: replay_previews.Choice, *, keep_progress: bool
) -> tuple[list[tuple[int, int]], dict[int, str]]:
    """Replays dead letters in batches. Returns the (old id, new id) pairs, and the reason for each refused id.

    The cluster replays a batch atomically, so one refusal fails the whole batch. The batch is then retried without the
    refused dead letter.
    """
    jobs = {one.id: one.job_id for one in dead_letters}
    pairs: list[tuple[int, int]] = []
    refused = {one.id: one.superseded_reason for one in dead_letters if one.superseded_reason}
    waiting = [number for number in jobs if number not in refused]
    while waiting:
        batch = waiting[:BATCH_REPLAYS]
        try:
            pairs += zip(batch, client.replay(batch, keep_progress=keep_progress, **asdict(choice)), strict=True)
            waiting = waiting[len(batch) :]
        except RaftschedError as error:
            number = int(error.metadata.get("execution", "0"))
            if error.reason not in _REFUSALS or number not in jobs:
                raise
            reason = error.violations[0].description if error.violations else error.message
            # If the job is cancelled or deleted, all its dead letters count as refused at once. There may be thousands,
            # and each would otherwise fail a batch of its own.
            is_gone = _is_cancelled_or_deleted(client, jobs[number])
            refused |= {one: reason for one in waiting if one == number or (is_gone and jobs[one] == jobs[number])}
            waiting = [one for one in waiting if one not in refused]
    return pairs, refused


def _is_cancelled_or_deleted(client: SyncClient, job_id: int) -> bool:
    try:
        return client.get(job_id, linearizable=True).state is JobState.CANCELLED
    except JobNotFound:
        return True


@dead_letter.command("discard", epilog=EXIT_CODES_HELP)
@click.argument("execution_ids", type=WholeNumber(1), nargs=-1)
@connects_in_bulk(BulkKind.DISCARD_DEAD_LETTERS, "execution_ids")
def discard(connection: Connection, execution_ids: tuple[int, ...], request_id: str | None) -> None:
    """Discard dead letters permanently.

    Discarded executions disappear from the dead-letter list. Retention later removes them like other finished
    executions.

    With a filter, the command counts the matches, asks for confirmation, and starts a bulk action; see `raftsched
    bulk`.

    \b
    Examples:
      raftsched dead-letter discard 1201 1207
      raftsched dead-letter discard --until '30d ago'
    """
    with connection.client() as client:
        client.discard(execution_ids, request_id=request_id)
    print_response(
        connection,
        {"discarded": execution_ids},
        f"discarded {len(execution_ids)} dead letter{'s' if len(execution_ids) > 1 else ''}",
    )
