"""Click arguments that identify a job or workflow by id or name, or a queue by name, with tab completion."""

import re
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice
from typing import Any

import click
from click.shell_completion import CompletionItem

from raftsched.cli.connection import typed_connection, warnings_shown
from raftsched.cli.parsing.scope import Digits, OneValue
from raftsched.cli.parsing.values import NON_EMPTY, WholeNumber
from raftsched.cli.printing.exit_codes import Failure
from raftsched.client import RaftschedError, SyncClient
from raftsched.client.messages.filters import ALL_NAMESPACES

Command = Callable[..., None]

_ID = WholeNumber(1, 2**64 - 1)
_COMPLETION_S = 2.0
_MAX_COMPLETIONS = 1_000
# Bash inserts a completion without quoting it, so names with shell metacharacters are not offered.
_PLAIN_WORD = re.compile(r"\w[\w./@+-]*")


class Name(click.types.StringParamType):
    """A click type for a name, with tab completion from the cluster. `search` lists candidates for a partial name."""

    def __init__(self, name: str, search: Callable[[SyncClient, str], Iterable[str | None]]) -> None:
        self.name = name
        self._search = search

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return NON_EMPTY(super().convert(value, param, ctx))

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:  # noqa: ARG002
        connection, names = typed_connection(ctx), set[str]()
        namespace = ctx.params.get("namespace") or "default"
        # Errors are suppressed, since a message would garble the line that the user is typing.
        with (
            suppress(RaftschedError, Failure, TimeoutError),
            warnings_shown(as_json=True),
            SyncClient(
                connection.addresses, namespace, timeout_s=_COMPLETION_S, credentials=connection.credentials()
            ) as client,
        ):
            names.update(islice(filter(None, self._search(client, incomplete)), _MAX_COMPLETIONS))
        usable = (name for name in names if _PLAIN_WORD.fullmatch(name) and not name.isdigit())
        return [CompletionItem(name) for name in sorted(usable) if name.startswith(incomplete)]


class IdOrName(Name):
    """A click type for an id or a name.

    Digits may be either. They are returned as Digits, an int that keeps its text, and `scope.py` later asks the cluster
    which is meant.
    """

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        by = ctx.find_root().params.get("by") if ctx else None
        if isinstance(value, Digits):
            return value
        if by == "name" or not re.fullmatch(r"\s*[0-9]+\s*", str(value)):
            return NON_EMPTY(value)
        return Digits(_ID.convert(value, param, ctx), str(value).strip())


def _job_names(client: SyncClient, text: str) -> Iterable[str | None]:
    end_s = time.monotonic() + _COMPLETION_S

    def stop_in_time(_fraction: float) -> None:
        if time.monotonic() > end_s:
            raise TimeoutError

    return (job.name for job in client.list(name_contains=text, on_progress=stop_in_time))


def _workflow_names(client: SyncClient, text: str) -> Iterable[str]:
    return (one.name for one in islice(client.workflows(namespace=client.namespace, search=text), _MAX_COMPLETIONS))


JOB = IdOrName("job", _job_names)
WORKFLOW = IdOrName("workflow", _workflow_names)
QUEUE = Name("queue", lambda client, text: (one.name for one in client.queues(prefix=text)))

namespace_option = click.option(
    "--namespace", cls=OneValue, default="", help="Namespace to work in.  [default: the token's, or default]"
)
name_option = click.option(
    "--name", cls=OneValue, type=NON_EMPTY, help="Name of the job, in place of JOB; never treated as an id."
)


def job_argument(function: Command) -> Command:
    """Adds JOB, --name and --namespace; see `chosen_job`."""
    return click.argument("job_id", metavar="JOB", type=JOB, required=False)(name_option(namespace_option(function)))


def jobs_argument(function: Command) -> Command:
    """Adds any number of JOB, and --name."""
    return click.argument("job_id", metavar="[JOB]...", type=JOB, nargs=-1)(name_option(function))


def workflow_argument(function: Command) -> Command:
    """Adds WORKFLOW and --namespace."""
    return click.argument("workflow_id", metavar="WORKFLOW", type=WORKFLOW)(namespace_option(function))


def any_namespace(text: str) -> str:
    """Converts '*' to "", for lists that cover all namespaces by default, so that every list accepts '*'."""
    return "" if text == ALL_NAMESPACES else text


def chosen_job(job: int | str | None, name: str | None) -> int | str:
    """Returns JOB or --name. Raises UsageError unless exactly one of them is given."""
    chosen = job or name
    if not chosen or (job and name):
        raise click.UsageError("give either the job's id or its name")
    return chosen


def shown_job(client: SyncClient, job: int | str, request_id: str | None) -> int | str:
    """Returns the job's id, to print for a call whose response does not include it.

    With a request id, a name is returned unresolved. The call may repeat an earlier one, and the name may have passed
    to another job since, whose id would be the wrong one to print.
    """
    return job if request_id or isinstance(job, int) else client.get(job, linearizable=True).id
