"""`raftsched auth`: sets the cluster's access mode, and grants roles to client certificates and people.

The access mode is open (no checks), observe (calls that would be refused or changed are only recorded) or enforce.
"""

from typing import Any

import click

from raftsched.cli.access.admin_expiry import cluster_admins, visible_grants, warn_if_all_expire
from raftsched.cli.access.grant_options import (
    describe_grant,
    grant_arguments,
    grant_options,
    warn_of_changed_role,
)
from raftsched.cli.cluster.node_reports import ask_nodes
from raftsched.cli.cluster.protection import best_assessor, gap_fact
from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.values import NON_EMPTY
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import print_facts, print_table
from raftsched.cli.printing.responses import print_response
from raftsched.client import AccessMode, GrantKind, Protection, ProtectionGapKind, Refusal, SyncClient, errors
from raftsched.common.escapes import escape_controls

_NODE_TIMEOUT_S = 3.0
_MODE_DESCRIPTIONS = {
    AccessMode.OPEN: "the cluster is open: every caller may do everything",
    AccessMode.OBSERVE: "the cluster observes: every caller may do everything, and would-be refusals are only recorded",
    AccessMode.ENFORCE: "the cluster enforces roles: callers without one are refused",
}
# This text speaks only of one node, which may enforce roles by its own settings while the other nodes are open.
_NODE_ENFORCES = (
    "this node enforces roles: callers without one are refused; `raftsched cluster status` checks all nodes"
)
_PORTS_UNKNOWN = (
    "No node has reported its ports. Roles do not protect the peer port, which needs a cluster secret"
    " or certificates: see docs/operating/tls.md"
)


@click.group("auth", epilog=EXIT_CODES_HELP)
def auth() -> None:
    """Switch the checks of tokens and roles on or off.

    In an open cluster, every caller may do everything. To secure it, create tokens and distribute them, run `auth
    observe` until it lists no recent call, and then run `auth enforce`.
    """


@auth.command("observe", epilog=EXIT_CODES_HELP)
@connects
def observe(connection: Connection) -> None:
    """List the callers for which enforcing roles changes anything.

    On an open cluster, the command switches to observe mode: nodes record the calls that they would refuse, throttle,
    or restrict to a namespace or a queue, but still run them unchanged. Repeat the command to see the records. A
    cluster that enforces roles keeps enforcing them, and the command lists the callers that it has refused.

    \b
    Examples:
      raftsched auth observe
    """
    with connection.client() as client:
        mode = client.who_am_i(linearizable=True).mode
        status = client.status(linearizable=True)
        if status.protection and any(gap.kind == ProtectionGapKind.ROLES for gap in status.protection.gaps):
            # Use the cluster's mode: the responding node may enforce roles by its own settings, while others do not.
            mode = status.protection.access_mode
        if mode == AccessMode.OPEN:
            client.set_access_mode(mode := AccessMode.OBSERVE)
        addresses = [node.address for node in status.nodes]
        found, silent = _refusals(connection, list(dict.fromkeys([*connection.nodes, *addresses])))

    def show() -> None:
        click.echo(_MODE_DESCRIPTIONS[mode])
        rows = [
            (one.caller, one.caller.address, one.call, one.node, one.count, one.last_time, one.message) for one in found
        ]
        print_table(
            ("caller", "from", "call", "node", "count", "last", "why"), rows, empty="no caller has been recorded"
        )
        for address in silent:
            click.echo(f"the records of {address} are missing, because it does not respond")

    print_response(connection, {"mode": mode, "refusals": found, "silent_nodes": silent}, show)


def _refusals(connection: Connection, addresses: list[str]) -> tuple[list[Refusal], list[str]]:
    """Returns the refusals that the nodes have recorded, newest first, and the addresses that did not respond."""
    by_node: dict[int, list[Refusal]] = {}
    silent = []
    with SyncClient(addresses, timeout_s=_NODE_TIMEOUT_S, credentials=connection.credentials()) as client:
        for address in addresses:
            try:
                if recorded := client.refusals(address):
                    by_node[recorded[0].node] = recorded
            except (errors.Unavailable, errors.DeadlineExceeded):
                silent.append(address)
    found = [one for recorded in by_node.values() for one in recorded]
    return sorted(found, key=lambda one: one.last_time, reverse=True), silent


@auth.command("enforce", epilog=EXIT_CODES_HELP)
@connects
def enforce(connection: Connection) -> None:
    """Refuse every caller whose role does not allow its call.

    An admin of all namespaces must exist first. Running jobs continue, provided that their workers have tokens.
    The command warns of what roles do not protect, such as an open peer port.

    \b
    Examples:
      raftsched auth enforce
    """
    with connection.client() as client:
        # Read the status first: a caller without a token may switch enforcement on, but cannot read afterwards.
        protection = _protection(connection, client)
        admins = cluster_admins(client)
        client.set_access_mode(AccessMode.ENFORCE)
    warn_if_all_expire(admins)
    gaps = [gap for gap in protection.gaps if gap.kind != ProtectionGapKind.ROLES] if protection else None

    def show() -> None:
        click.echo(_MODE_DESCRIPTIONS[AccessMode.ENFORCE])
        print_facts([("WARNING", _PORTS_UNKNOWN)] if gaps is None else map(gap_fact, gaps))

    print_response(connection, {"mode": AccessMode.ENFORCE, "gaps": gaps}, show)


def _protection(connection: Connection, client: SyncClient) -> Protection | None:
    """Returns the cluster's protection, or None if no node reports it to this caller."""
    try:
        status = client.status()
    except (errors.Unauthenticated, errors.PermissionDenied):
        # Such a caller may not set the access mode either, and the error of that call names the role that it needs.
        return None
    if status.protection:
        return status.protection
    return best_assessor([status, *(one.status for one in ask_nodes(status, connection) if one.status)]).protection


@auth.command("open", epilog=EXIT_CODES_HELP)
@connects
def open_cluster(connection: Connection) -> None:
    """Let every caller do everything again.

    The tokens are kept. A node that only its roles have protected then needs --insecure at its next start.

    \b
    Examples:
      raftsched auth open
    """
    with connection.client() as client:
        client.set_access_mode(AccessMode.OPEN)
    print_response(connection, {"mode": AccessMode.OPEN}, _MODE_DESCRIPTIONS[AccessMode.OPEN])


@auth.command("grant", epilog=EXIT_CODES_HELP)
@click.option(
    "--person", type=NON_EMPTY, metavar="NAME", help="User name that a trusted proxy sends; '*' for everybody."
)
@click.option("--certificate", type=NON_EMPTY, metavar="SUBJECT", help="The subject of a client certificate.")
@grant_options
@click.option("--replace", is_flag=True, help="Replace the grant, and keep what the options do not name.")
@connects
def grant(connection: Connection, person: str | None, certificate: str | None, replace: bool, **options: Any) -> None:
    """Give a role to a person or a certificate.

    A person is a user name that a trusted HTTP proxy has authenticated. `raftsched token list` shows the grant, and
    `raftsched token revoke` removes it.

    \b
    Examples:
      raftsched auth grant --person ann@example.com --role operator --namespace shop
      raftsched auth grant --certificate CN=billing --role editor
    """
    if (person is None) == (certificate is None):
        raise click.UsageError("give either --person or --certificate")
    kind = GrantKind.PERSON if person else GrantKind.CERTIFICATE
    with connection.client() as client:
        before = visible_grants(client) if replace else []
        arguments = grant_arguments(options, replaces=replace)
        given = client.grant_role(kind, person or certificate or "", replace=replace, **arguments)
    print_response(connection, given, escape_controls(describe_grant(given)))
    if old := next((one for one in before if one.name == given.name), None):
        warn_of_changed_role(old, given)


@auth.command("whoami", epilog=EXIT_CODES_HELP)
@connects
def whoami(connection: Connection) -> None:
    """Show your role, and whether the responding node enforces roles.

    \b
    Examples:
      raftsched auth whoami
    """
    with connection.client() as client:
        found = client.who_am_i()
    role = describe_grant(found.grant) if found.grant else f"{found.caller} has no role"
    mode = _NODE_ENFORCES if found.mode == AccessMode.ENFORCE else _MODE_DESCRIPTIONS[found.mode]
    print_response(connection, found, f"{escape_controls(role)}\n{mode}")
