"""Keeps a command to its namespace and to its whole filter: empty and contradictory values are refused."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

import click
from click.core import ParameterSource

from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.client import ExecutionNotFound, JobNotFound, SyncClient, WorkflowNotFound
from raftsched.client.messages.filters import ALL_NAMESPACES

_LOOK_UP: dict[str, Callable[[SyncClient, int], Any]] = {
    "job": lambda client, job: client.get(job, linearizable=True),
    "workflow": lambda client, workflow: client.get_workflow(workflow, linearizable=True),
    "execution": lambda client, execution: client.get_execution(execution, linearizable=True),
}


class OneValue(click.Option):
    """An option that refuses a second value, which click would take in place of the first."""

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:  # noqa: ARG002
        parser.add_option(obj=self, opts=self.opts, dest=self.name, action="append")

    def handle_parse_result(
        self, ctx: click.Context, opts: Mapping[str, Any], args: list[str]
    ) -> tuple[Any, list[str]]:
        if self.name and (given := opts.get(self.name)) and isinstance(given, list):
            if len(set(given)) > 1 and not ctx.resilient_parsing:
                raise click.BadParameter(f"takes one value, but got {', '.join(map(repr, given))}", ctx, self)
            opts = {**opts, self.name: given[-1]}
        return super().handle_parse_result(ctx, opts, args)


def required_labels(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """The labels of a filter. Raises BadParameter for a key with two values."""
    labels: dict[str, str] = {}
    for key, value in pairs:
        if labels.setdefault(key, value) != value:
            raise click.BadParameter(f"no job has both {key}={labels[key]} and {key}={value}", param_hint="--label")
    return labels


def given_namespace(context: click.Context) -> str:
    """The one namespace that the command line names, or else "". Raises BadParameter for an empty value."""
    if context.get_parameter_source("namespace") is not ParameterSource.COMMANDLINE:
        return ""
    if not (namespace := context.params["namespace"]):
        raise click.BadParameter("the value must not be empty; leave the option out instead", param_hint="--namespace")
    return "" if namespace == ALL_NAMESPACES else str(namespace)


def given_ids(context: click.Context) -> Iterator[tuple[str, int]]:
    """The kind and id of each job, workflow or execution in the command's arguments, such as `job_id`."""
    for argument in context.command.params:
        if isinstance(argument, click.Argument) and (kind := str(argument.name).partition("_id")[0]) in _LOOK_UP:
            given = context.params[str(argument.name)]
            yield from ((kind, one) for one in (given if argument.nargs < 0 else [given]) if isinstance(one, int))


def require_within(client: SyncClient, namespace: str, ids: Iterable[tuple[str, int]]) -> None:
    """Raises Failure for an id of another namespace. The command itself answers for an unknown id."""
    for kind, number in ids:
        with suppress(JobNotFound, WorkflowNotFound, ExecutionNotFound):
            # Nodes of 0.1.0 do not tell an execution's namespace.
            if (found := _LOOK_UP[kind](client, number).namespace) not in ("", namespace):
                message = f"{kind} {number} is in the namespace {found}, not in {namespace}"
                raise Failure(message, exit_code=USAGE, field="namespace")
