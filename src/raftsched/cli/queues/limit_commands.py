"""`raftsched limit`: manages the rate limits and concurrency limits of queues, tenants and handlers."""

from dataclasses import replace
from typing import Any

import click

from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.values import NON_EMPTY, Keyword, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import print_table, shortened
from raftsched.cli.printing.responses import print_list, print_response, table
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import HealthProblemKind, Limit, LimitScope
from raftsched.model.limits import ALL_HANDLERS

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
    "--circuit-breaker/--no-circuit-breaker",
    default=None,
    help="Let jobs wait, with their attempts unspent, once many have failed in a row. Only --no-circuit-breaker removes"
    " a breaker that is open.",
)
@click.option("--ignore-streaks", is_flag=True, help="Never pace this handler, and eject none of its workers.")
@connects
def put(
    connection: Connection,
    scope: str,
    name: str,
    concurrency: int | None,
    rate: float | None,
    burst: int | None,
    weight: int | None,
    circuit_breaker: bool | None,
    ignore_streaks: bool,
) -> None:
    """Create or replace the limit of a queue, tenant or handler.

    NAME is the name of the queue, tenant or handler. An option that you leave out is removed, and the command names it.
    The tenant '*' is the default: each named tenant gets its concurrency and its rate, unless the tenant sets its own.
    The handler '*' sets --circuit-breaker or --ignore-streaks for every handler that has neither.

    \b
    Examples:
      raftsched limit put handler mail.send --rate 50 --burst 100
      raftsched limit put tenant acme --concurrency 20 --weight 3
      raftsched limit put tenant '*' --concurrency 5 --rate 10
      raftsched limit put handler '*' --circuit-breaker
    """
    with connection.client() as client:
        before = {(one.scope.lower(), one.name): one for one in client.limits(page_size=1_000, linearizable=True)}
        if circuit_breaker is None and _drops_open_breaker(before, scope, name, ignore_streaks=ignore_streaks):
            keep = "replace --ignore-streaks by" if ignore_streaks else "add"
            raise click.UsageError(
                f"this would remove the open circuit breaker of the {scope} {name}, so its waiting jobs would use up"
                f" their attempts; {keep} --circuit-breaker to keep it, or add --no-circuit-breaker to remove it"
            )
        stored = client.put_limit(
            LimitScope(scope.upper()),
            name,
            concurrency=concurrency or 0,
            rate_per_s=rate or 0.0,
            burst=burst or 0,
            weight=weight or 0,
            circuit_breaker=bool(circuit_breaker),
            ignore_streaks=ignore_streaks,
        )
    old = before.get((scope, name))
    if old is None and scope == "tenant" and (default := before.get((scope, "*"))):
        # The tenant inherits all of the default but its weight.
        old = replace(stored, weight=default.weight)
    if old and (removed := _removed_options(old, stored, has_burst=bool(burst), has_weight=bool(weight))):
        click.echo(f"removed from the limit: {', '.join(removed)}", err=True)
    print_response(connection, stored, lambda: print_table(_COLUMNS, [_row(stored)], empty=""))


def _drops_open_breaker(before: dict[tuple[str, str], Limit], scope: str, name: str, *, ignore_streaks: bool) -> bool:
    """Whether an open breaker would end, if this limit were put without one."""
    own = before[scope, name].open_circuits if (scope, name) in before else 0
    of_all = before.get(("handler", ALL_HANDLERS))
    if scope != "handler" or not (of_all and of_all.circuit_breaker):
        return own > 0
    if name == ALL_HANDLERS:
        # Its count includes the handlers that keep a breaker of their own.
        return own > sum(
            one.open_circuits for one in before.values() if one.scope == of_all.scope and one is not of_all
        )
    return ignore_streaks and (own > 0 or name in of_all.open_handlers)


def _removed_options(old: Limit, new: Limit, *, has_burst: bool, has_weight: bool) -> list[str]:
    """A stored limit has its defaults filled in, so a burst or a weight counts only if it differs from its default."""
    is_removed = {
        f"--concurrency {old.concurrency}": old.concurrency and not new.concurrency,
        f"--rate {old.rate_per_s:.10g}": old.rate_per_s and not new.rate_per_s,
        f"--burst {old.burst}": old.burst not in (0, new.burst, max(1, int(old.rate_per_s))) and not has_burst,
        f"--weight {old.weight}": old.weight > 1 and not has_weight,
        "--circuit-breaker": old.circuit_breaker and not new.circuit_breaker,
        "--ignore-streaks": old.ignore_streaks and not new.ignore_streaks,
    }
    return [option for option in is_removed if is_removed[option]]


@limit.command("list", epilog=EXIT_CODES_HELP)
@click.option("--limit", "count", type=WholeNumber(1), default=100, show_default=True, help="Maximum number of rows.")
@connects_and_watches
def list_limits(connection: Connection, count: int) -> None:
    """List all limits with their number of leased executions.

    Paced handlers are named below the table.

    \b
    Examples:
      raftsched limit list
      raftsched limit list --limit 1000 --json
    """
    with connection.client() as client:
        found = client.limits(linearizable=True)
        print_list(connection, "limits", found, count, table(_COLUMNS, _row, empty="there are no limits"))
        for problem in () if connection.as_json else client.health().problems:
            if problem.kind == HealthProblemKind.HANDLER_PACED:
                click.echo(problem.summary)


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
    breaker = f"open for {shortened(', '.join(found.open_handlers))}" if found.open_handlers else "open"
    without_breaker = "ignores streaks" if found.ignore_streaks else None
    return (
        found.scope.lower(),
        found.name,
        found.concurrency or None,
        found.rate_per_s or None,
        found.burst or None,
        found.weight or None,
        None if found.is_default else found.leased,
        (breaker if found.open_circuits else "closed") if found.circuit_breaker else without_breaker,
    )
