"""`raftsched token`: creates, lists and revokes the bearer tokens with which callers authenticate."""

from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from raftsched.cli.access.grant_options import COLUMNS, describe_grant, grant_arguments, grant_options, grant_row
from raftsched.cli.connection import Connection, connects
from raftsched.cli.node.http_options import read_token
from raftsched.cli.parsing.values import NON_EMPTY, HomePath, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import escape_controls
from raftsched.cli.printing.responses import print_list, print_response, table
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import Grant, GrantNotFound, NameTaken, SyncClient, Unauthenticated
from raftsched.model import grants
from raftsched.v1 import access_pb2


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
    help="If NAME is taken, revoke that grant first. With --from-file, an identical grant is kept.",
)
@connects
def create(connection: Connection, name: str, file: Path | None, replace: bool, **options: Any) -> None:
    """Create a token, and print it once.

    NAME identifies the token in lists and in the audit trail. Standard output contains the token and nothing else.

    \b
    Examples:
      raftsched token create --role admin ann > ann.token
      raftsched token create --role editor --namespace shop --queue mail shop-api
      raftsched token create --role worker --namespace shop --queue mail --expires-in 90d shop-workers
    """
    try:
        given = read_token(file) if file else None
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--from-file") from None
    arguments = grant_arguments(options)
    with connection.client() as client:
        try:
            created = client.create_token(name, token=given, **arguments)
        except NameTaken:
            if not replace:
                raise
            if given and (existing := _grant_of(connection, given)) and _is_equal(existing, name, arguments):
                print_response(connection, {"grant": existing}, escape_controls(describe_grant(existing)))
                return
            with suppress(GrantNotFound):
                client.revoke(name)
            created = client.create_token(name, token=given, **arguments)
    words = escape_controls(describe_grant(created.grant))
    if given:
        print_response(connection, {"grant": created.grant}, words)
        return
    print_response(connection, created, created.token)
    if not connection.as_json:
        click.echo(f"{words}; the token cannot be shown again", err=True)


def _grant_of(connection: Connection, secret: str) -> Grant | None:
    """Returns the grant of the token `secret`, or None if the cluster does not know the token."""
    with SyncClient(connection.addresses, credentials=connection.credentials(), token=secret) as client:
        try:
            return client.who_am_i(linearizable=True).grant
        except Unauthenticated:
            return None


def _is_equal(grant: Grant, name: str, arguments: dict[str, Any]) -> bool:
    """Whether `grant` already is what `token create` would make from `name` and `arguments`.

    A grant that expires never counts as equal, because a new one would expire later.
    """
    wanted = access_pb2.Grant(
        role=f"ROLE_{arguments['role']}",
        **{key: arguments[key] for key in ("namespace", "queues", "note", "calls_per_s", "streams")},
    )
    grants.fill_defaults(wanted)
    return (
        (grant.name, grant.role, set(grant.queues)) == (name, arguments["role"], set(wanted.queues))
        and all(getattr(grant, key) == getattr(wanted, key) for key in ("namespace", "note", "calls_per_s", "streams"))
        and not (grant.expire_time or arguments["expires_in"])
    )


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

    Within a second, every node that is in contact with a quorum refuses the caller and closes its open streams.

    \b
    Examples:
      raftsched token revoke shop-api
    """
    with connection.client() as client:
        client.revoke(name)
    print_response(connection, {"name": name, "revoked": True}, f"{escape_controls(name)} is revoked")
