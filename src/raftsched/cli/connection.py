"""Options of every command that talks to a cluster: which nodes, how long to wait, tables or JSON.

They may stand before the command (`raftsched --json job list`) or after it.
"""

import functools
import logging
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import click
import grpc

from raftsched.cli.printing.exit_codes import USAGE, Failure, reported
from raftsched.cli.reading import scope
from raftsched.cli.reading.values import ADDRESS, DURATION, GIVEN, ListOption
from raftsched.client import SyncClient
from raftsched.client.errors import InvalidField
from raftsched.client.transport import channels
from raftsched.client.transport.addresses import DEFAULT_NODES
from raftsched.client.transport.tls import TlsFiles

DEFAULT_TIMEOUT_MS = 10_000

F = TypeVar("F", bound=Callable[..., Any])

request_id_option = click.option(
    "--request-id", type=GIVEN, metavar="KEY", help="Idempotency key: repeated commands act once."
)


@dataclass(frozen=True)
class Connection:
    """How to reach the cluster, and how to answer. `nodes` is empty when none were named."""

    nodes: tuple[str, ...] = ()
    timeout_ms: int | None = None
    as_json: bool = False
    tls: tuple[Path, ...] = ()

    @property
    def addresses(self) -> tuple[str, ...]:
        """The nodes that were named, else those of `raftsched dev`."""
        return self.nodes or DEFAULT_NODES

    def credentials(self) -> grpc.ChannelCredentials | None:
        """The credentials for nodes that speak TLS. Raises Failure for a file that cannot be read."""
        try:
            return TlsFiles(*self.tls) if self.tls else None
        except InvalidField as error:
            raise Failure(error.message, exit_code=USAGE) from error

    @contextmanager
    def client(self, namespace: str = "") -> Iterator[SyncClient]:
        """A client for the time of a command; its errors end the command with a message and an exit code."""
        with (
            reported(as_json=self.as_json, nodes=self.addresses),
            warnings_shown(as_json=self.as_json),
            SyncClient(
                self.addresses,
                namespace or "default",
                timeout_s=(DEFAULT_TIMEOUT_MS if self.timeout_ms is None else self.timeout_ms) / 1000,
                credentials=self.credentials(),
            ) as client,
        ):
            yield client


@contextmanager
def warnings_shown(*, as_json: bool) -> Iterator[None]:
    """Prints the client's warning that no node answers. With --json, standard error holds one document and no more."""
    handler = logging.NullHandler() if as_json else logging.StreamHandler(sys.stderr)
    channels.logger.addHandler(handler)
    try:
        yield
    finally:
        channels.logger.removeHandler(handler)


def connection_options(function: F, *, envvar: str | None = None) -> F:
    """The options themselves, for the main group and for each command.

    Only the main group reads the environment: an option anywhere on the command line overrides it.
    """
    function = click.option("--json", "as_json", is_flag=True, help="Print the answer as one JSON document.")(function)
    function = click.option(
        "--timeout",
        "timeout_ms",
        type=DURATION,
        metavar="DURATION",
        help="Time to keep trying before giving up.  [default: 10s]",
    )(function)
    return node_option(function, envvar=envvar)


def node_option(function: F, *, envvar: str | None = None) -> F:
    """--node alone."""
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


def chosen_connection(nodes: tuple[str, ...] = (), timeout_ms: int | None = None, as_json: bool = False) -> Connection:
    """The connection by a command's own options, which override those before the command."""
    general: Connection = click.get_current_context().find_root().obj or Connection()
    return Connection(
        nodes=nodes or general.nodes,
        timeout_ms=general.timeout_ms if timeout_ms is None else timeout_ms,
        as_json=as_json or general.as_json,
        tls=general.tls,
    )


def tls_paths(options: Mapping[str, Any]) -> tuple[Path, ...]:
    """The arguments of TlsFiles by the main group's options; empty without TLS. Raises UsageError."""
    paths = tuple(path for part in ("authority", "certificate", "key") if (path := options.get(f"tls_{part}")))
    if paths and (not options.get("tls_authority") or len(paths) == 2):
        raise click.UsageError(
            "TLS needs all of --tls-certificate, --tls-key and --tls-authority, or --tls-authority alone"
        )
    return paths


def typed_connection(context: click.Context) -> Connection:
    """The connection of an unfinished command line. No command runs during tab completion."""
    general = context.find_root().params
    nodes = context.params.get("nodes") or general.get("nodes") or ()
    try:
        return Connection(nodes, tls=tls_paths(general))
    except click.UsageError:
        return Connection(nodes)


def connects(function: Callable[..., None]) -> Callable[..., None]:
    """Works like `connects_to_read`, and refuses an empty --namespace, which would send a change to "default"."""

    @functools.wraps(function)
    def within_namespace(connection: Connection, **options: Any) -> None:
        scope.given_namespace(click.get_current_context())
        function(connection, **options)

    return connects_to_read(within_namespace)


def connects_to_read(function: Callable[..., None]) -> Callable[..., None]:
    """For a command: adds the options and hands them over as its first argument, a Connection. Settles ids."""

    @functools.wraps(function)
    def with_connection(*, nodes: tuple[str, ...], timeout_ms: int | None, as_json: bool, **options: Any) -> None:
        connection, context = chosen_connection(nodes, timeout_ms, as_json), click.get_current_context()
        if scope.needs_settling(context):
            with connection.client(scope.given_namespace(context)) as client:
                options |= scope.settled(client, context)
        function(connection, **options)

    return connection_options(with_connection)
