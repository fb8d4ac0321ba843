"""Warns when a command leaves a cluster with only admin tokens that expire."""

from collections.abc import Iterable

import click

from raftsched.client import Grant, GrantKind, Role, SyncClient
from raftsched.client.errors import PermissionDenied, Unauthenticated


def is_cluster_admin(grant: Grant) -> bool:
    return grant.role == Role.ADMIN and not grant.namespace


def visible_grants(client: SyncClient) -> list[Grant]:
    """Returns the grants that the caller may list, which may be none."""
    try:
        return [*client.grants(linearizable=True)]
    except (Unauthenticated, PermissionDenied):
        return []


def cluster_admins(client: SyncClient) -> list[Grant]:
    """Returns the admins of all namespaces, or none if the caller may not list them."""
    return [*filter(is_cluster_admin, visible_grants(client))]


def warn_if_all_expire(admins: Iterable[Grant]) -> None:
    """Prints a warning if every admin token has an expiry time.

    A permanent grant to a person or certificate does not prevent the warning, since that admin may be unable to sign
    in.
    """
    ends = [one.expire_time for one in admins if one.kind == GrantKind.TOKEN or one.expire_time]
    if ends and all(ends):
        click.echo(
            f"warning: no admin token is valid after {max(filter(None, ends)):%Y-%m-%d %H:%M} UTC, which can lock"
            " everybody out; before then, run: raftsched token create --role admin NAME",
            err=True,
        )
