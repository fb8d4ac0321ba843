"""`raftsched limit`: manages the rate limits and concurrency limits of queues, tenants and handlers."""

from typing import Any

import click

from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.values import NON_EMPTY, Keyword, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import print_table
from raftsched.cli.printing.responses import print_list, print_response, table
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import Limit, LimitScope

_SCOPE = Keyword([scope.lower() for scope in LimitScope if scope != LimitScope.UNSPECIFIED])
_COLUMNS = ("scope", "name", "concurrency", "rate per s", "burst", "weight", "leased now", "breaker")


@click.group("limit", epilog=EXIT_CODES_HELP)
def limit() -> None:
    """Limit the rate and concurrency of executions.

    A limit applies to a queue, a tenant or a handler, across the whole cluster.
    """


@limit.command("put", epilog=EXIT_CODES_HELP)
@click.argument("scope", type=_SCOPE)
@click.argument("name", type=NON_EMPTY)
@click.option(
    "--concurrency",
    type=WholeNumber(1),
    metavar="N",
    help="Maximum number of executions leased or running at once.  [default: no limit]",
)
@click.option(
    "--rate",
    type=click.FloatRange(0, min_open=True),
    metavar="N",
    help="Maximum number of leases per second, on average.  [default: no limit]",
)
@click.option(
    "--burst",
    type=WholeNumber(1),
    metavar="N",
    help="Token bucket size: leases allowed at once after an idle period.  [default: the rate]",
)
@click.option(
    "--weight",
    type=WholeNumber(1, 100),
    metavar="N",
    help="A tenant's weight in the fair shares of slot time, 1 to 100.  [default: 1]",
)
@click.option(
    "--circuit-breaker",
    is_flag=True,
    help="Let jobs wait, with their attempts unspent, while nearly all attempts fail.",
)
@connects
def put(
    connection: Connection,
    scope: str,
    name: str,
    concurrency: int | None,
    rate: float | None,
    burst: int | None,
    weight: int | None,
    circuit_breaker: bool,
) -> None:
    """Create or replace the limit of a queue, tenant or handler.

    NAME is the name of the queue, tenant or handler. Repeating the command changes nothing. The tenant '*' is the
    default, which each named tenant without a limit of its own gets for itself. The handler '*' gives every handler a
    circuit breaker.

    \b
    Examples:
      raftsched limit put handler mail.send --rate 50 --burst 100
      raftsched limit put tenant acme --concurrency 20 --weight 3
      raftsched limit put tenant '*' --concurrency 5 --rate 10
      raftsched limit put handler '*' --circuit-breaker
    """
    with connection.client() as client:
        stored = client.put_limit(
            LimitScope(scope.upper()),
            name,
            concurrency=concurrency or 0,
            rate_per_s=rate or 0.0,
            burst=burst or 0,
            weight=weight or 0,
            circuit_breaker=circuit_breaker,
        )
    print_response(connection, stored, lambda: print_table(_COLUMNS, [_row(stored)], empty=""))


@limit.command("list", epilog=EXIT_CODES_HELP)
@click.option("--limit", "count", type=WholeNumber(1), default=100, show_default=True, help="Maximum number of rows.")
@connects_and_watches
def list_limits(connection: Connection, count: int) -> None:
    """List all limits with their number of leased executions.

    \b
    Examples:
      raftsched limit list
      raftsched limit list --limit 1000 --json
    """
    with connection.client() as client:
        found = client.limits(linearizable=True)
        print_list(connection, "limits", found, count, table(_COLUMNS, _row, empty="there are no limits"))


@limit.command("delete", epilog=EXIT_CODES_HELP)
@click.argument("scope", type=_SCOPE)
@click.argument("name", type=NON_EMPTY)
@connects
def delete(connection: Connection, scope: str, name: str) -> None:
    """Delete a limit.

    Executions that the limit throttled can be leased at once. Deleting a limit that does not exist is harmless.

    \b
    Examples:
      raftsched limit delete handler mail.send
    """
    with connection.client() as client:
        client.delete_limit(LimitScope(scope.upper()), name)
    print_response(connection, {"scope": scope.upper(), "name": name, "deleted": True}, f"{scope} {name} has no limit")


def _row(found: Limit) -> tuple[Any, ...]:
    if found.warning:
        click.echo(f"warning: {found.warning}", err=True)
    return (
        found.scope.lower(),
        found.name,
        found.concurrency or None,
        found.rate_per_s or None,
        found.burst or None,
        found.weight or None,
        None if found.is_default else found.leased,
        ("open" if found.open_circuits else "closed") if found.circuit_breaker else None,
    )
