"""`raftsched token`: creates, lists and revokes tokens."""

from typing import Any

import click

from raftsched.cli.access.grant_options import COLUMNS, grant_arguments, grant_options, grant_row, grant_words
from raftsched.cli.connection import Connection, connects
from raftsched.cli.printing.answers import print_answer, print_list, table
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import harmless
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.reading.values import GIVEN, WholeNumber


@click.group("token", epilog=EXIT_CODES_HELP)
def token() -> None:
    """Create, list and revoke tokens.

    Commands, workers and programs read their token from RAFTSCHED_TOKEN, or from the file RAFTSCHED_TOKEN_FILE. Tokens
    are demanded after `raftsched auth enforce`.
    """


@token.command("create", epilog=EXIT_CODES_HELP)
@click.argument("name", type=GIVEN)
@grant_options
@connects
def create(connection: Connection, name: str, **options: Any) -> None:
    """Create a token, and print it once.

    NAME stands for the token in lists and in the audit trail. The standard output holds the token and nothing else.

    \b
    Examples:
      raftsched token create --role admin ann > ann.token
      raftsched token create --role editor --namespace shop --queue mail shop-api
      raftsched token create --role worker --namespace shop --queue mail --expires-in 90d shop-workers
    """
    with connection.client() as client:
        created = client.create_token(name, **grant_arguments(options))
    print_answer(connection, created, created.token)
    if not connection.as_json:
        click.echo(f"{harmless(grant_words(created.grant))}; the token cannot be shown again", err=True)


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
@click.argument("name", type=GIVEN)
@connects
def revoke(connection: Connection, name: str) -> None:
    """Revoke a token, or the role of a certificate or a person.

    All nodes that have a quorum refuse it within a second, and end its open streams.

    \b
    Examples:
      raftsched token revoke shop-api
    """
    with connection.client() as client:
        client.revoke(name)
    print_answer(connection, {"name": name, "revoked": True}, f"{harmless(name)} is revoked")
