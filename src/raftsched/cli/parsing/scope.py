"""Keeps a command from acting on jobs that the user did not mean.

Digits can be either an id or a name, and an id can belong to a namespace other than --namespace. This module resolves
both cases against the cluster before the command runs. It also warns about empty and contradictory option values. A
bulk action rejects them instead, since they would change which jobs its filter matches.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

import click
from click.core import ParameterSource

from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.client import ExecutionNotFound, JobNotFound, SyncClient, WorkflowNotFound
from raftsched.client.messages.filters import ALL_NAMESPACES
from raftsched.model.errors import InvalidField
from raftsched.model.id_or_name import Candidates

_LOOK_UP: dict[str, Callable[[SyncClient, Any], Any]] = {
    "job": lambda client, job: client.get(job, linearizable=True),
    "workflow": lambda client, workflow: client.get_workflow(workflow, linearizable=True),
    "execution": lambda client, execution: client.get_execution(execution, linearizable=True),
}
# These commands are read-only. Without --namespace they treat digits as an id, and do not check whether they are also a
# name. That lookup needs a quorum, and some of these commands work without one.
_READS = ("audit", "compare", "events", "failures", "get", "history", "list", "occurrences", "preview", "why")


class Digits(int):
    """A number from the command line. It keeps its original text in `word`, because that text may be a name instead."""

    word: str

    def __new__(cls, number: int, word: str = "") -> "Digits":
        digits = super().__new__(cls, number)
        digits.word = word
        return digits


class OneValue(click.Option):
    """An option that refuses two different values, of which click would silently use the last."""

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:  # noqa: ARG002
        parser.add_option(obj=self, opts=self.opts, dest=self.name, action="append")

    def handle_parse_result(
        self, ctx: click.Context, opts: Mapping[str, Any], args: list[str]
    ) -> tuple[Any, list[str]]:
        if self.name and (given := opts.get(self.name)) and isinstance(given, list):
            if len(set(given)) > 1 and not ctx.resilient_parsing:
                problem = f"takes one value, but got {', '.join(map(repr, given))}"
                raise click.BadParameter(problem, ctx, param_hint=self.opts[0])
            opts = {**opts, self.name: given[-1]}
        return super().handle_parse_result(ctx, opts, args)


def required_labels(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Converts the --label pairs of a filter to a dict. Raises BadParameter if a key has two values."""
    labels: dict[str, str] = {}
    for key, value in pairs:
        if labels.setdefault(key, value) != value:
            problem = f"no job has both {key}={labels[key]} and {key}={value}"
            raise click.BadParameter(f"{problem}; give one of them", param_hint="--label")
    return labels


def given_namespace(context: click.Context) -> str:
    """Returns the value of --namespace, or "" if the option is absent or '*'. Refuses an empty one."""
    if context.get_parameter_source("namespace") is not ParameterSource.COMMANDLINE:
        return ""
    if not (namespace := context.params["namespace"]):
        raise click.BadParameter("the value is empty; give a namespace, or omit the option", param_hint="--namespace")
    return "" if namespace == ALL_NAMESPACES else str(namespace)


def needs_resolving(context: click.Context) -> bool:
    """Whether an id on the command line has to be looked up before the command runs."""
    may_be_name = context.command.name not in _READS and not context.find_root().params.get("by")
    has_namespace = bool(context.params.get("namespace") and given_namespace(context))
    return any(has_namespace or (may_be_name and kind != "execution") for _, kind in _parameters_with_ids(context))


def resolve_ids(client: SyncClient, context: click.Context) -> dict[str, Any]:
    """Returns new values for the parameters that contain ids, with each number resolved to an id or a name.

    `client` must use the command's namespace. Raises Failure if a number is ambiguous, or is an id in another
    namespace. A read-only command takes an ambiguous number for an id, with a warning. An unknown id is passed on, so
    that the command itself reports it.
    """
    namespace, by = given_namespace(context), context.find_root().params.get("by")

    def resolve(parameter: str, kind: str, given: Any) -> Any:
        if not isinstance(given, int):
            return given
        word = given.word if isinstance(given, Digits) and not by else ""
        named = _look_up(client, kind, word) if word else None
        # An id must belong to --namespace, so its job is looked up. --depends-on is exempt, since an upstream may be in
        # another namespace, unless the digits are also a name and the lookup must decide between the two.
        is_bound = namespace and (named or parameter != "depends_on")
        numbered = _look_up(client, kind, int(given)) if is_bound else None
        found = Candidates(kind, word, given, numbered.namespace if numbered else None, named.id if named else 0)
        try:
            return word if found.means_name(namespace, "raftsched --by ") else int(given)
        except InvalidField as error:
            if context.command.name not in _READS or error.field == "namespace":
                raise Failure(error.message, exit_code=USAGE, field=error.field) from None
            warn(f"{error.message}; the id is used")
            return int(given)

    values = {}
    for name, kind in _parameters_with_ids(context):
        given = context.params[name]
        is_many = isinstance(given, tuple)
        values[name] = tuple(resolve(name, kind, one) for one in given) if is_many else resolve(name, kind, given)
    return values


def _parameters_with_ids(context: click.Context) -> Iterator[tuple[str, str]]:
    """Yields the name of each parameter that contains an id, and the id's kind: "job", "workflow" or "execution"."""
    for parameter in context.command.params:
        name = str(parameter.name)
        kind = name.partition("_id")[0] if isinstance(parameter, click.Argument) else ""
        kind = parameter.type.name if parameter.type.name in _LOOK_UP else kind
        given = context.params.get(name)
        if kind in _LOOK_UP and any(isinstance(one, int) for one in (given if isinstance(given, tuple) else [given])):
            yield name, kind


def _look_up(client: SyncClient, kind: str, key: int | str) -> Any:
    with suppress(JobNotFound, WorkflowNotFound, ExecutionNotFound):
        return _LOOK_UP[kind](client, key)
    return None
