"""`raftsched auth`: sets the cluster's access mode, and grants roles to client certificates and people.

The access mode is open (no checks), observe (calls that would be refused are only recorded) or enforce.
"""

from typing import Any

import click

from raftsched.cli.access.grant_options import describe_grant, grant_arguments, grant_options
from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.values import NON_EMPTY
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import escape_controls, print_table
from raftsched.cli.printing.responses import print_response
from raftsched.client import AccessMode, GrantKind, Refusal, SyncClient, errors

_NODE_TIMEOUT_S = 3.0
_MODE_DESCRIPTIONS = {
    AccessMode.OPEN: "the cluster is open: every caller may do everything",
    AccessMode.OBSERVE: "the cluster observes: every caller may do everything, and would-be refusals are only recorded",
    AccessMode.ENFORCE: "the cluster enforces roles: callers without one are refused",
}


@click.group("auth", epilog=EXIT_CODES_HELP)
def auth() -> None:
    """Switch the checks of tokens and roles on or off.

    A new cluster is open: every caller may do everything. To secure it, create tokens and distribute them, run `auth
    observe` until it lists no caller, and then run `auth enforce`.
    """


@auth.command("observe", epilog=EXIT_CODES_HELP)
@connects
def observe(connection: Connection) -> None:
    """List the callers that would be refused.

    On an open cluster, the command switches to observe mode: nodes record the calls that they would refuse, but still
    allow them. Repeat the command to see the records. A cluster that enforces roles keeps enforcing them, and the
    command lists the callers that it has refused.

    \b
    Examples:
      raftsched auth observe
    """
    with connection.client() as client:
        if (mode := client.who_am_i(linearizable=True).mode) == AccessMode.OPEN:
            client.set_access_mode(mode := AccessMode.OBSERVE)
        addresses = [node.address for node in client.status().nodes]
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

    \b
    Examples:
      raftsched auth enforce
    """
    _switch(connection, AccessMode.ENFORCE)


@auth.command("open", epilog=EXIT_CODES_HELP)
@connects
def open_cluster(connection: Connection) -> None:
    """Let every caller do everything again.

    The tokens are kept.

    \b
    Examples:
      raftsched auth open
    """
    _switch(connection, AccessMode.OPEN)


def _switch(connection: Connection, mode: AccessMode) -> None:
    with connection.client() as client:
        client.set_access_mode(mode)
    print_response(connection, {"mode": mode}, _MODE_DESCRIPTIONS[mode])


@auth.command("grant", epilog=EXIT_CODES_HELP)
@click.option(
    "--person", type=NON_EMPTY, metavar="NAME", help="User name that a trusted proxy sends; '*' for everybody."
)
@click.option("--certificate", type=NON_EMPTY, metavar="SUBJECT", help="The subject of a client certificate.")
@grant_options
@connects
def grant(connection: Connection, person: str | None, certificate: str | None, **options: Any) -> None:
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
        given = client.grant_role(kind, person or certificate or "", **grant_arguments(options))
    print_response(connection, given, escape_controls(describe_grant(given)))


@auth.command("whoami", epilog=EXIT_CODES_HELP)
@connects
def whoami(connection: Connection) -> None:
    """Show your role, and whether the cluster enforces roles.

    \b
    Examples:
      raftsched auth whoami
    """
    with connection.client() as client:
        found = client.who_am_i()
    role = describe_grant(found.grant) if found.grant else f"{found.caller} has no role"
    print_response(connection, found, f"{escape_controls(role)}\n{_MODE_DESCRIPTIONS[found.mode]}")
