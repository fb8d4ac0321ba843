"""Arguments that take the id or the name of a job or a workflow, and the tab completion of names."""

import re
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice
from typing import Any

import click
from click.shell_completion import CompletionItem

from raftsched.cli.connection import typed_connection, warnings_shown
from raftsched.cli.printing.exit_codes import Failure
from raftsched.cli.reading.scope import Digits, OneValue
from raftsched.cli.reading.values import GIVEN, WholeNumber
from raftsched.client import RaftschedError, SyncClient
from raftsched.client.messages.filters import ALL_NAMESPACES

Command = Callable[..., None]

_ID = WholeNumber(1, 2**64 - 1)
_COMPLETION_S = 2.0
_MOST_COMPLETIONS = 1_000
# Bash inserts a completion without quotes, so names with its special characters are not offered.
_PLAIN_WORD = re.compile(r"\w[\w./@+-]*")


class Name(click.types.StringParamType):
    """A name that the cluster can complete. `search` lists the names that contain a text."""

    def __init__(self, name: str, search: Callable[[SyncClient, str], Iterable[str | None]]) -> None:
        self.name = name
        self._search = search

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return GIVEN(super().convert(value, param, ctx))

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:  # noqa: ARG002
        connection, names = typed_connection(ctx), set[str]()
        namespace = ctx.params.get("namespace") or "default"
        # An error message would break into the line that is being typed.
        with (
            suppress(RaftschedError, Failure, TimeoutError),
            warnings_shown(as_json=True),
            SyncClient(
                connection.addresses, namespace, timeout_s=_COMPLETION_S, credentials=connection.credentials()
            ) as client,
        ):
            names.update(islice(filter(None, self._search(client, incomplete)), _MOST_COMPLETIONS))
        usable = (name for name in names if _PLAIN_WORD.fullmatch(name) and not name.isdigit())
        return [CompletionItem(name) for name in sorted(usable) if name.startswith(incomplete)]


class IdOrName(Name):
    """Digits may be an id, and anything else is a name. scope.py settles the digits once there is a connection."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        by = ctx.find_root().params.get("by") if ctx else None
        if isinstance(value, Digits):
            return value
        if by == "name" or not re.fullmatch(r"\s*[0-9]+\s*", str(value)):
            return GIVEN(value)
        return Digits(_ID.convert(value, param, ctx), str(value).strip())


def _job_names(client: SyncClient, text: str) -> Iterable[str | None]:
    end_s = time.monotonic() + _COMPLETION_S

    def stop_in_time(_fraction: float) -> None:
        if time.monotonic() > end_s:
            raise TimeoutError

    return (job.name for job in client.list(name_contains=text, on_progress=stop_in_time))


def _workflow_names(client: SyncClient, text: str) -> Iterable[str]:
    return (one.name for one in islice(client.workflows(namespace=client.namespace, search=text), _MOST_COMPLETIONS))


JOB = IdOrName("job", _job_names)
WORKFLOW = IdOrName("workflow", _workflow_names)
QUEUE = Name("queue", lambda client, text: (one.name for one in client.queues(prefix=text)))

namespace_option = click.option(
    "--namespace", cls=OneValue, default="", help="Namespace to work in.  [default: default]"
)
name_option = click.option(
    "--name", cls=OneValue, type=GIVEN, help="Name of the job, in place of JOB; never taken for an id."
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
    """Lets a list that covers all namespaces by default take '*' for them, like the other lists."""
    return "" if text == ALL_NAMESPACES else text


def chosen_job(job: int | str | None, name: str | None) -> int | str:
    """Raises UsageError unless exactly one of JOB and --name is given."""
    chosen = job or name
    if not chosen or (job and name):
        raise click.UsageError("give either the job's id or its name")
    return chosen


def shown_job(client: SyncClient, job: int | str, request_id: str | None) -> int | str:
    """The job's id, for an answer that lacks it. With a request id the name stays, since it may mean an earlier job."""
    return job if request_id or isinstance(job, int) else client.get(job, linearizable=True).id
