"""Adds a bulk mode to commands such as `job pause`, which otherwise act on the ids that they are given.

With a filter or --all, the command counts the matches, asks for confirmation, and starts a bulk action: the cluster
changes all matches in the background. The command then reports the progress.
"""

import functools
import inspect
from collections.abc import Callable
from dataclasses import asdict, dataclass, fields
from typing import Any

import click

from raftsched.cli.bulk.commands import WORDS, follow, report
from raftsched.cli.connection import Connection, connects, request_id_option
from raftsched.cli.parsing.input_warnings import print_warnings
from raftsched.cli.parsing.scope import OneValue
from raftsched.cli.parsing.values import WholeNumber
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.printing.output import cell, print_json, to_json_value
from raftsched.cli.search.filter_options import (
    ARGUMENT_ADVICE,
    Command,
    dead_letter_filter_options,
    execution_filter_options,
    job_filter_options,
)
from raftsched.cli.search.searching import ProgressLine
from raftsched.client import BulkKind, BulkPreview, SyncClient
from raftsched.model.failure_groups import earlier_group_of, minor_group
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.model.phrases import counted

# Even without --wait, the command waits this long, since most actions finish by then.
SHORT_WAIT_S = 2.0

# The options of a command that its bulk action takes too.
_ACTION_SETTINGS = ("note", "keep_progress", "afresh", "keep_journal")
_REVERSIBLE = (BulkKind.PAUSE_JOBS, BulkKind.RESUME_JOBS)
_EXACT_ADVICE = "--arg NAME=VALUE matches one value exactly."
_FILTERS = {"job": job_filter_options, "execution": execution_filter_options, "dead letter": dead_letter_filter_options}
_NAMED_BY = {
    "job": "either the job's id or its name",
    "execution": "the execution's id",
    "dead letter": "the executions' ids",
}
_LIKE = click.option(
    "--like",
    cls=OneValue,
    type=WholeNumber(1),
    metavar="EXECUTION_ID",
    help="Match failures similar to this one, in its namespace.",
)
_OPTIONS = (
    click.option("--all", "takes_all", is_flag=True, help="Act on everything in the namespace, without a filter."),
    click.option("--dry-run", is_flag=True, help="Only count the matches, and show examples."),
    click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation before acting on the matches."),
    request_id_option,
    click.option("--wait", is_flag=True, help="Wait until the action has finished, and show its progress."),
)


@dataclass(frozen=True, slots=True)
class _BulkOptions:
    """The values of the options in _OPTIONS, which control how a bulk action runs."""

    takes_all: bool = False
    dry_run: bool = False
    yes: bool = False
    wait: bool = False
    request_id: str | None = None


def connects_in_bulk(kind: BulkKind, *naming: str, lists_all: bool = False) -> Callable[[Command], Command]:
    """Decorates a command like `connects`, which adds the connection options, and adds the filter options and a bulk
    mode of the given `kind`.

    `naming` lists the command's parameters that select jobs or executions directly, by id or name. If one is given, the
    decorated function runs. With a filter or --all, a bulk action starts instead. With `lists_all`, a plain --all also
    goes to the decorated function. It is plain if it comes without a filter, without `--namespace '*'`, and without
    another option that controls a bulk action, such as --yes or --wait.
    """
    _, _, noun = WORDS[kind]

    def decorate(function: Command) -> Command:
        @functools.wraps(function)
        def choose(connection: Connection, where: dict[str, Any], like: int | None = None, **named: Any) -> None:
            mode = _BulkOptions(**{field.name: named.pop(field.name) for field in fields(_BulkOptions)})
            namespace = where.get("namespace", "")
            if "key" in naming:
                named["key"] = where.pop("key", None)
            if named.get("key"):
                # Beside a job key, --handler is a part of the jobs' identity, and not a filter.
                if where.keys() - {"namespace"} != {"handler"} or mode.takes_all or mode.dry_run:
                    raise click.UsageError("--key needs --handler, and excludes other filters, --all and --dry-run")
                named["handler"] = where.pop("handler")
            is_named = any(named[name] for name in naming)
            is_filtered = bool(where.keys() - {"namespace"} or like)
            is_listed = lists_all and mode == _BulkOptions(takes_all=True) and not is_filtered and namespace != "*"
            if is_named == (is_filtered or mode.takes_all):
                raise click.UsageError(f"give {_NAMED_BY[noun]}, or --all, or a filter")
            taken = inspect.signature(function).parameters
            if named.get("from_entry") is not None and not is_named:
                raise click.UsageError("--from goes with the id of one dead letter")
            if is_named and mode.dry_run and "dry_run" not in taken:
                raise click.UsageError("--dry-run goes with a filter or --all")
            if named.get("afresh") and named.get("keep_progress"):
                raise click.UsageError("give either --afresh or --keep-progress")
            if named.get("afresh") and named.get("keep_journal"):
                raise click.UsageError("give either --afresh or --continue")
            if is_named or is_listed:
                offered = {"namespace": namespace, **asdict(mode)}
                function(connection, **named, **{name: value for name, value in offered.items() if name in taken})
                return
            with connection.client() as client:
                where = _similar_failures_filter(client, like, where) if like else where
                settings = {name: named[name] for name in _ACTION_SETTINGS if name in named}
                _run_bulk_action(connection, client, kind, where, mode, settings)

        command = connects(choose)
        for option in reversed((_LIKE, *_OPTIONS) if noun == "dead letter" else _OPTIONS):
            command = option(command)
        return _FILTERS[noun](command)

    return decorate


def _similar_failures_filter(client: SyncClient, execution_id: int, where: dict[str, Any]) -> dict[str, Any]:
    if "failure_group" in where:
        raise click.UsageError("give either --like or --group")
    model = client.get_execution(execution_id, linearizable=True)
    if not model.failure_group:
        raise Failure(f"execution {execution_id} has no error to compare with", exit_code=USAGE, field="like")
    similar: dict[str, Any] = {"namespace": model.namespace, "failure_group": model.failure_group}
    # The group of minor failures joins unrelated commands, and so do the groups that earlier releases stored.
    mixed = minor_group(model.namespace).id, earlier_group_of(model.error_class, model.error).id
    if model.handler == SHELL_HANDLER and model.failure_group in mixed:
        similar["job"] = model.job_id
    return similar | where


def _run_bulk_action(
    connection: Connection,
    client: SyncClient,
    kind: BulkKind,
    where: dict[str, Any],
    mode: _BulkOptions,
    settings: dict[str, Any],
) -> None:
    verb, _, noun = WORDS[kind]
    with ProgressLine(connection) as line:
        preview = client.preview_bulk_action(kind, all=mode.takes_all, on_progress=line.show, **where)
    change = f"{verb} {counted(preview.count, noun)}"
    # The user may have meant only one of the values, as with order_id=4711, which also matches 47110.
    is_ambiguous = len(preview.matches) > 1 and bool(where.keys() & {"text", "payload_contains"})
    examples = _examples(preview, noun) + f"{_EXACT_ADVICE}\n" * is_ambiguous
    if mode.dry_run and connection.as_json:
        print_json({name: value for name, value in to_json_value(preview).items() if name != "counted"})
    elif not preview.count and (mode.dry_run or not (connection.as_json or mode.request_id)):
        click.echo(f"there is no matching {noun} to {verb}")
        if "arguments" in where:
            click.echo(ARGUMENT_ADVICE, err=True)
    elif mode.dry_run:
        more = ["…"] if preview.count > len(preview.example_ids) else []
        click.echo(f"would {change}: {', '.join([*map(str, preview.example_ids), *more])}")
        click.echo(examples, err=True, nl=False)
    else:
        if not connection.as_json and (is_ambiguous or not mode.yes):
            click.echo(examples, err=True, nl=False)
        if preview.count and not mode.yes:
            _confirm(connection, change, preview, needs_count=is_ambiguous and kind not in _REVERSIBLE)
        action = client.create_bulk_action(
            kind, all=mode.takes_all, preview=preview, request_id=mode.request_id, **settings, **where
        )
        if mode.wait:
            report(connection, follow(connection, client, action))
        else:
            report(connection, client.wait_bulk_action(action.id, timeout_s=SHORT_WAIT_S))


def _examples(preview: BulkPreview, noun: str) -> str:
    """Returns a line for each of the different matches."""
    if not preview.matches:
        return ""
    lines = [f"{cell(match.text).plain}  ({counted(match.count, noun)})" for match in preview.matches]
    if others := preview.count - sum(match.count for match in preview.matches):
        lines.append(f"and others  ({counted(others, noun)})")
    return "The filter matches:\n" + "".join(f"  {line}\n" for line in lines)


def _confirm(connection: Connection, change: str, preview: BulkPreview, *, needs_count: bool) -> None:
    """With `needs_count`, the user must type the number of items, which nobody does out of habit."""
    if connection.as_json and preview.matches:
        change += f", with matches such as {', '.join(match.text for match in preview.matches)}"
    unconfirmed = Failure(f"this would {change}", exit_code=USAGE, advice="Add --yes to go ahead.")
    if connection.as_json:
        raise unconfirmed
    try:
        print_warnings()
        if needs_count:
            question = f"{change.capitalize()}? The matches differ, so type {preview.count} to take them all"
            answer = click.prompt(question, default="", show_default=False, err=True)
            is_confirmed = answer.strip().replace(",", "") == str(preview.count)
        else:
            is_confirmed = click.confirm(f"{change.capitalize()}?", err=True)
    except click.Abort:
        click.echo(err=True)
        raise unconfirmed from None
    if not is_confirmed:
        raise Failure("nothing was changed")
