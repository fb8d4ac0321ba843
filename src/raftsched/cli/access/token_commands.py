"""`raftsched token`: creates, lists and revokes the bearer tokens with which callers authenticate."""

import errno
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from datetime import timedelta
from pathlib import Path
from typing import Any

import click

from raftsched.cli.access.admin_expiry import cluster_admins, is_cluster_admin, visible_grants, warn_if_all_expire
from raftsched.cli.access.grant_options import (
    COLUMNS,
    describe_grant,
    grant_arguments,
    grant_options,
    grant_row,
    warn_of_changed_role,
)
from raftsched.cli.connection import Connection, connects
from raftsched.cli.node.http_options import read_token
from raftsched.cli.parsing.values import DURATION, NON_EMPTY, HomePath, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, Failure, exit_on_failure
from raftsched.cli.printing.responses import print_list, print_response, table
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import Grant, NewToken, SyncClient
from raftsched.client.errors import Unauthenticated, Unavailable
from raftsched.common.access_tokens import new_token
from raftsched.common.escapes import escape_controls


@click.group("token", epilog=EXIT_CODES_HELP)
def token() -> None:
    """Create, list and revoke tokens.

    Commands, workers and programs read their token from RAFTSCHED_TOKEN, or from the file that RAFTSCHED_TOKEN_FILE
    names. Tokens are required once `raftsched auth enforce` has run.
    """


@token.command("create", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@grant_options
@click.option(
    "--from-file", "file", type=HomePath(path_type=Path), help="Take the token from this file, and do not print it."
)
@click.option(
    "--replace",
    is_flag=True,
    help="If NAME is taken, replace its token. The grant keeps what the options do not name.",
)
@click.option(
    "--overlap",
    "overlap_ms",
    type=DURATION,
    metavar="DURATION",
    help="With --replace, keep the old token valid for this long.  [default: refuse it at once]",
)
@click.option("--reinstate", is_flag=True, help="With --from-file, accept a token that has been revoked or replaced.")
@connects
def create(
    connection: Connection,
    name: str,
    file: Path | None,
    replace: bool,
    overlap_ms: int | None,
    reinstate: bool,
    **options: Any,
) -> None:
    """Create a token, and print it once.

    NAME identifies the token in lists and in the audit trail. Standard output contains the token and nothing else.

    \b
    Examples:
      raftsched token create --role admin ann > ann.token
      raftsched token create --role application --namespace shop --queue mail shop
      raftsched token create --role editor --namespace shop --queue mail shop-api
      raftsched token create --role worker --namespace shop --queue mail --expires-in 90d shop-workers
      raftsched token create --role editor --replace --overlap 1h shop-api
    """
    if overlap_ms is not None and not replace:
        raise click.UsageError("--overlap needs --replace")
    if reinstate and file is None:
        raise click.UsageError("--reinstate needs --from-file")
    try:
        given = read_token(file) if file else None
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--from-file") from None
    arguments = grant_arguments(options, replaces=replace)
    overlap = None if overlap_ms is None else timedelta(milliseconds=overlap_ms)
    # The token is generated here rather than by the node. Otherwise, if the response to --replace were lost, the old
    # token would be revoked and the new one unknown.
    secret = given or new_token()
    with connection.client() as client:
        before = visible_grants(client) if replace else []
        old = next((one for one in before if one.name == name), None)
        with _printed_if_in_doubt(connection, secret) if replace and not given else nullcontext():
            try:
                created = client.create_token(
                    name, token=secret, replace=replace, overlap=overlap, reinstate=reinstate, **arguments
                )
            except Unauthenticated:
                # If the caller replaces its own token and the response is lost, the client's retry is refused. The
                # replacement has then succeeded if the cluster knows the new token.
                if not replace or given or (grant := _grant_of(connection, secret)) is None:
                    raise
                created = NewToken(token=secret, grant=grant)
    words = escape_controls(describe_grant(created.grant))
    if given:
        print_response(connection, {"grant": created.grant}, words)
    else:
        with exit_on_failure(as_json=connection.as_json):
            _print_token(connection, created, created.token)
        if not connection.as_json:
            click.echo(f"{words}; the token cannot be shown again", err=True)
    # Warnings are printed after the token, so that a failed write to standard error cannot keep the token from being
    # shown.
    _warn_of_remaining_admins([*filter(is_cluster_admin, before)], name, created.grant)
    if old:
        warn_of_changed_role(old, created.grant)


def _print_token(connection: Connection, response: object, secret: str) -> None:
    """Prints a new token. If standard output fails, raises a Failure that shows it on standard error."""
    try:
        if sys.stdout is None:
            # The descriptor was closed when Python started. Click would print nothing, and report no error.
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        print_response(connection, response, secret)
    except OSError as error:
        # Otherwise Python would flush the buffer again at its exit, and report that failure too.
        sys.stdout = None
        raise Failure(
            f"cannot write to standard output: {error.strerror}",
            advice=f"save the new token, which cannot be shown again: {secret}",
        ) from error


@contextmanager
def _printed_if_in_doubt(connection: Connection, secret: str) -> Iterator[None]:
    """Prints a new token if the block ends without a known outcome. It may be the only valid token by then."""
    try:
        yield
    except (Unavailable, KeyboardInterrupt):
        try:
            _print_token(connection, {"token": secret}, secret)
        except Failure as failure:
            failure.message += "; the replacement may not have taken effect, so keep the old token too"
            raise
        if not connection.as_json:
            click.echo("if the replacement took effect despite the error, this is the new token", err=True)
        raise


def _warn_of_remaining_admins(before: list[Grant], ended: str, *new: Grant) -> None:
    if any(one.name == ended for one in before):
        warn_if_all_expire([*(one for one in before if one.name != ended), *filter(is_cluster_admin, new)])


def _grant_of(connection: Connection, secret: str) -> Grant | None:
    """Returns the grant of the token `secret`, or None if the cluster does not know the token."""
    with SyncClient(connection.addresses, credentials=connection.credentials(), token=secret) as client:
        try:
            return client.who_am_i(linearizable=True).grant
        except Unauthenticated:
            return None


@token.command("list", epilog=EXIT_CODES_HELP)
@click.option("--limit", "count", type=WholeNumber(1), default=100, show_default=True, help="Maximum number of rows.")
@connects_and_watches
def list_tokens(connection: Connection, count: int) -> None:
    """List the tokens, certificates and people that have a role.

    \b
    Examples:
      raftsched token list
    """
    with connection.client() as client:
        found = client.grants(linearizable=True)
        print_list(connection, "tokens", found, count, table(COLUMNS, grant_row, empty="there are no tokens"))


@token.command("revoke", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@connects
def revoke(connection: Connection, name: str) -> None:
    """Revoke a token, or the role of a certificate or a person.

    Within a second, every node that is in contact with a quorum refuses the caller and closes its open streams. A
    cluster that enforces roles refuses to revoke its last admin.

    \b
    Examples:
      raftsched token revoke shop-api
    """
    with connection.client() as client:
        admins = cluster_admins(client)
        client.revoke(name)
    _warn_of_remaining_admins(admins, name)
    print_response(connection, {"name": name, "revoked": True}, f"{escape_controls(name)} is revoked")
