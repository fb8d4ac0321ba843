"""The options that `token create` and `auth grant` share, and the formatting of grants.

A grant is a role, limited to a namespace and to queues, that is given to a token, a certificate or a person.
"""

from datetime import timedelta
from typing import Any

import click

from raftsched.cli.option_groups import option_group
from raftsched.cli.parsing.values import DURATION, NON_EMPTY, Keyword, WholeNumber
from raftsched.client import Grant, Role
from raftsched.common.escapes import escape_controls


def _lifetime(text: str) -> timedelta | str:
    return "never" if text == "never" else timedelta(milliseconds=DURATION(text))


COLUMNS = ("name", "kind", "role", "namespace", "queues", "expires", "state", "note")
grant_options = option_group(
    click.option(
        "--role",
        type=Keyword([role.lower() for role in Role if role != Role.UNSPECIFIED]),
        required=True,
        help="The role to give; docs/operating/access.md lists what each role may do.",
    ),
    # This option reads no environment variable: the scope of a grant must not depend on the shell that created it.
    click.option(
        "--namespace",
        "only_in",
        type=NON_EMPTY,
        metavar="NAME",
        help="Limit the role to this namespace, or give '*'.  [default: all]",
    ),
    click.option(
        "--queue",
        "queues",
        type=NON_EMPTY,
        multiple=True,
        metavar="NAME",
        help="Queue that the caller may serve as a worker, or run jobs on; repeat for several, or give '*'.  [default: "
        "all for a viewer, an operator and an admin of all namespaces, else the queue named default]",
    ),
    click.option(
        "--expires-in",
        type=_lifetime,
        metavar="DURATION",
        help="Time until the grant expires, or never.  [default: never]",
    ),
    click.option("--note", default="", help="Free-text note, shown by `token list`."),
    click.option(
        "--rate",
        type=WholeNumber(1),
        metavar="N",
        help="Maximum calls per second that the caller may make to each node.  [default: 5000]",
    ),
    click.option(
        "--streams",
        type=WholeNumber(1),
        metavar="N",
        help="Maximum streams that the caller may have open at each node.  [default: 10000 for a worker, else 200]",
    ),
)


def grant_arguments(options: dict[str, Any], *, replaces: bool) -> dict[str, Any]:
    """Converts the values of `grant_options` to keyword arguments for `create_token` and `grant_role`."""
    # Only a replacement needs the explicit "*", which the nodes of the previous release refuse.
    is_default = options["only_in"] is None or (options["only_in"] == "*" and not replaces)
    return {
        "role": Role(options["role"].upper()),
        "namespace": "" if is_default else options["only_in"],
        "queues": options["queues"],
        "expires_in": options["expires_in"],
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
        _state_of(grant),
        grant.note,
    )


def _state_of(grant: Grant) -> str:
    if grant.expired:
        return "expired"
    if grant.overlap_end_time:
        return f"overlap until {grant.overlap_end_time:%Y-%m-%d %H:%M:%S} UTC"
    return "valid"


def describe_grant(grant: Grant) -> str:
    return f"{grant.name} has the role {grant.role.lower()} {describe_scope(grant)}"


def describe_scope(grant: Grant) -> str:
    where = f"the namespace {grant.namespace}" if grant.namespace else "all namespaces"
    queues = "all queues" if "*" in grant.queues else f"the queues {', '.join(grant.queues)}"
    return f"in {where}, on {queues}"


def warn_of_changed_role(old: Grant, new: Grant) -> None:
    """Warns if a replacement has changed the role, which a rotation does only by mistake."""
    if old.role != new.role:
        warning = (
            f"warning: {old.name} had the role {old.role.lower()}, and now has the role {new.role.lower()};"
            f" to keep the earlier role, repeat the command with --role {old.role.lower()}"
        )
        click.echo(escape_controls(warning), err=True)
