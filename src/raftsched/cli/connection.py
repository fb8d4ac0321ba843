"""Turns the options of a command that calls a cluster (--node, --timeout, --json) into a client.

The options may appear before the subcommand (`raftsched --json job list`) or after it. A command is decorated with
`connects` or `connects_to_read`, and receives the merged values as a Connection.
"""

import functools
import logging
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from raftsched.cli.connection_options import connection_options
from raftsched.cli.parsing import input_warnings, scope
from raftsched.cli.parsing.values import NON_EMPTY
from raftsched.cli.printing.exit_codes import USAGE, Failure, exit_on_failure
from raftsched.client import AccessMode, SyncClient
from raftsched.client.errors import InvalidField
from raftsched.client.transport import failover, token
from raftsched.client.transport.addresses import DEFAULT_NODES
from raftsched.client.transport.grpc_library import grpc
from raftsched.client.transport.tls import TlsFiles

DEFAULT_TIMEOUT_MS = 10_000

request_id_option = click.option(
    "--request-id", type=NON_EMPTY, metavar="KEY", help="Idempotency key: repeated commands act once."
)


@dataclass(frozen=True)
class Connection:
    """How to reach the cluster, and whether to print JSON.

    `nodes` is empty if the user gave no address. `tls` has the arguments of TlsFiles, and is empty without TLS.
    """

    nodes: tuple[str, ...] = ()
    timeout_ms: int | None = None
    as_json: bool = False
    tls: tuple[Path, ...] = ()

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses that the user gave, or else the default addresses of `raftsched dev`."""
        return self.nodes or DEFAULT_NODES

    def credentials(self) -> grpc.ChannelCredentials | None:
        """Returns the TLS credentials, or None without TLS options. Raises Failure if a file cannot be read."""
        try:
            return TlsFiles(*self.tls) if self.tls else None
        except InvalidField as error:
            raise Failure(error.message, exit_code=USAGE) from error

    def default_namespace(self) -> str:
        """Returns the namespace to which the cluster restricts the caller, or else "default".

        An empty namespace in the requests would not do. For other callers, it makes a search cover all namespaces.
        """
        with self.client("default") as client:
            has_credential = len(self.tls) > 1 or token.TokenSource().latest
            if has_credential and (own := client.who_am_i()).grant and own.mode is AccessMode.ENFORCE:
                return own.grant.namespace or "default"
        return "default"

    @contextmanager
    def client(self, namespace: str = "") -> Iterator[SyncClient]:
        """Yields an SDK client. An SDK error or a Failure inside the block prints a message and exits the process.

        A command whose --namespace was left out works in `default_namespace`.
        """
        context = click.get_current_context(silent=True)
        if not namespace and context and not context.params.get("namespace", "has no such option"):
            namespace = self.default_namespace()
        with (
            exit_on_failure(as_json=self.as_json, nodes=self.addresses),
            warnings_shown(as_json=self.as_json),
            SyncClient(
                self.addresses,
                namespace or "default",
                timeout_s=(DEFAULT_TIMEOUT_MS if self.timeout_ms is None else self.timeout_ms) / 1000,
                credentials=self.credentials(),
            ) as client,
        ):
            yield client


class _QueuedWarnings(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        input_warnings.warn(record.getMessage())


@contextmanager
def warnings_shown(*, as_json: bool) -> Iterator[None]:
    """Prints the SDK's warnings about unreachable nodes and an ignored token file on standard error.

    With `as_json`, a command that fails may print only the JSON error document there. Warnings about nodes are then
    suppressed, and the warning about the token file waits until the command has succeeded.
    """
    handler = logging.NullHandler() if as_json else logging.StreamHandler(sys.stderr)
    about_token = _QueuedWarnings() if as_json else handler
    failover.logger.addHandler(handler)
    token.logger.addHandler(about_token)
    try:
        yield
    finally:
        failover.logger.removeHandler(handler)
        token.logger.removeHandler(about_token)


def chosen_connection(nodes: tuple[str, ...] = (), timeout_ms: int | None = None, as_json: bool = False) -> Connection:
    """Merges a subcommand's connection options with those before the subcommand. The subcommand's options win."""
    general: Connection = click.get_current_context().find_root().obj or Connection()
    return Connection(
        nodes=nodes or general.nodes,
        timeout_ms=general.timeout_ms if timeout_ms is None else timeout_ms,
        as_json=as_json or general.as_json,
        tls=general.tls,
    )


def tls_paths(options: Mapping[str, Any]) -> tuple[Path, ...]:
    """Returns the arguments of TlsFiles from the main group's options, or () without TLS. Raises UsageError."""
    paths = tuple(path for part in ("authority", "certificate", "key") if (path := options.get(f"tls_{part}")))
    if paths and (not options.get("tls_authority") or len(paths) == 2):
        raise click.UsageError(
            "TLS needs all of --tls-certificate, --tls-key and --tls-authority, or --tls-authority alone"
        )
    return paths


def typed_connection(context: click.Context) -> Connection:
    """Builds a Connection from a partly typed command line, for tab completion, where no command callback runs."""
    general = context.find_root().params
    nodes = context.params.get("nodes") or general.get("nodes") or ()
    try:
        return Connection(nodes, tls=tls_paths(general))
    except click.UsageError:
        return Connection(nodes)


def connects(function: Callable[..., None]) -> Callable[..., None]:
    """Decorates a command like `connects_to_read`, and refuses an empty --namespace.

    An empty value, as in `--namespace "$UNSET"`, would send a change to the namespace "default" unnoticed.
    """

    @functools.wraps(function)
    def within_namespace(connection: Connection, **options: Any) -> None:
        scope.given_namespace(click.get_current_context())
        function(connection, **options)

    return connects_to_read(within_namespace)


def connects_to_read(function: Callable[..., None]) -> Callable[..., None]:
    """Decorates a command: adds the connection options, and passes them as its first argument, a Connection.

    A job or workflow that is given as digits may be an id or a name. That is decided before the command runs (see
    `parsing/scope.py`).
    """

    @functools.wraps(function)
    def with_connection(*, nodes: tuple[str, ...], timeout_ms: int | None, as_json: bool, **options: Any) -> None:
        connection, context = chosen_connection(nodes, timeout_ms, as_json), click.get_current_context()
        if scope.needs_resolving(context):
            with connection.client(scope.given_namespace(context)) as client:
                for name, value in scope.resolve_ids(client, context).items():
                    # The parameters of a search filter, such as --job, reach the command in one dictionary, `where`.
                    (options if name in options else options["where"])[name] = value
        # The API's filters take a parent only by its id.
        if context.params.get("parent_job_id") and isinstance(parent := options["where"]["parent_job_id"], str):
            with connection.client(scope.given_namespace(context)) as client:
                options["where"]["parent_job_id"] = client.get(parent, linearizable=True).id
        function(connection, **options)

    return connection_options(with_connection)
