"""The options that describe a role, and the way in which commands show a grant."""

from datetime import timedelta
from typing import Any

import click

from raftsched.cli.option_groups import option_group
from raftsched.cli.reading.values import DURATION, GIVEN, WholeNumber, Word
from raftsched.client import Grant, Role

COLUMNS = ("name", "kind", "role", "namespace", "queues", "expires", "note")
grant_options = option_group(
    click.option(
        "--role",
        type=Word([role.lower() for role in Role if role != Role.UNSPECIFIED]),
        required=True,
        help="The role to give.",
    ),
    # No variable stands in for this option: a role must not depend on the shell that it was given in.
    click.option(
        "--namespace", "only_in", type=GIVEN, metavar="NAME", help="The role's only namespace.  [default: all]"
    ),
    click.option(
        "--queue",
        "queues",
        type=GIVEN,
        multiple=True,
        metavar="NAME",
        help="A queue to serve or to get code run on; repeat for several, or give '*'.  [default: all for a viewer, an "
        "operator and an admin of all namespaces, else default]",
    ),
    click.option("--expires-in", "life_ms", type=DURATION, metavar="DURATION", help="Lifetime.  [default: no end]"),
    click.option("--note", default="", help="A reminder of the purpose."),
    click.option("--rate", type=WholeNumber(1), metavar="N", help="Calls a second at each node.  [default: 5000]"),
    click.option(
        "--streams",
        type=WholeNumber(1),
        metavar="N",
        help="Open streams at each node.  [default: 10000 for a worker, else 200]",
    ),
)


def grant_arguments(options: dict[str, Any]) -> dict[str, Any]:
    """The client's arguments for those options."""
    return {
        "role": Role(options["role"].upper()),
        "namespace": "" if options["only_in"] in (None, "*") else options["only_in"],
        "queues": options["queues"],
        "expires_in": None if options["life_ms"] is None else timedelta(milliseconds=options["life_ms"]),
        "note": options["note"],
        "calls_per_s": options["rate"] or 0,
        "streams": options["streams"] or 0,
    }


def grant_row(grant: Grant) -> tuple[Any, ...]:
    queues = ", ".join(grant.queues)
    return (
        grant.name,
        grant.kind.lower(),
        grant.role.lower(),
        grant.namespace or "*",
        queues,
        grant.expire_time,
        grant.note,
    )


def grant_words(grant: Grant) -> str:
    where = f"the namespace {grant.namespace}" if grant.namespace else "all namespaces"
    queues = "all queues" if "*" in grant.queues else f"the queues {', '.join(grant.queues)}"
    return f"{grant.name} has the role {grant.role.lower()} in {where}, on {queues}"
