"""Declares --node, --timeout and --json. `raftsched --help` shows them, so this module does not import the client."""

from collections.abc import Callable
from typing import Any, TypeVar

import click

from raftsched.cli.parsing.values import ADDRESS, DURATION, ListOption

F = TypeVar("F", bound=Callable[..., Any])


def connection_options(function: F, *, envvar: str | None = None) -> F:
    """Adds --node, --timeout and --json to the main group or to a command.

    Only the main group passes `envvar`, so that --node anywhere on the command line overrides the environment.
    """
    function = click.option("--json", "as_json", is_flag=True, help="Print the response as one JSON document.")(
        function
    )
    function = click.option(
        "--timeout",
        "timeout_ms",
        type=DURATION,
        metavar="DURATION",
        help="Time to keep trying before giving up.  [default: 10s]",
    )(function)
    return node_option(function, envvar=envvar)


def node_option(function: F, *, envvar: str | None = None) -> F:
    """Adds only --node."""
    return click.option(
        "--node",
        "nodes",
        cls=ListOption,
        type=ADDRESS,
        multiple=True,
        envvar=envvar,
        metavar="HOST:PORT",
        help="Address of a node; repeat for several.  [default: RAFTSCHED_NODES, separated by blanks or commas, else "
        "the nodes of raftsched dev]",
    )(function)
