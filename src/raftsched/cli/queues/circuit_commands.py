"""`raftsched circuit`: ends a pace, an open circuit breaker or an ejection."""

import click

from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.values import NON_EMPTY, Keyword
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.responses import print_response
from raftsched.model.phrases import counted


@click.group("circuit", epilog=EXIT_CODES_HELP)
def circuit() -> None:
    """End a pace, an open circuit breaker or an ejection.

    A streak of failures opens a circuit, which then admits only probes. `raftsched cluster status` names open circuits.
    """


@circuit.command("close", epilog=EXIT_CODES_HELP)
@click.argument("scope", type=Keyword(["handler", "queue", "tenant", "worker"]))
@click.argument("name", type=NON_EMPTY)
@connects
def close(connection: Connection, scope: str, name: str) -> None:
    """Close the circuits of a handler, queue, tenant or worker.

    Waiting jobs start at once, in all namespaces. If they still fail, they use up attempts until a new streak opens the
    circuit again. Closing a handler or a queue also ends the ejections of its workers.

    \b
    Examples:
      raftsched circuit close handler mail.send
      raftsched circuit close worker web-2
    """
    with connection.client() as client:
        closed = client.close_circuits(**{scope: name})
    amount = "the circuits" if closed is None else counted(closed, "circuit")
    text = f"no circuit of the {scope} {name} was open" if closed == 0 else f"closed {amount} of the {scope} {name}"
    print_response(connection, {"scope": scope.upper(), "name": name, "closed": closed}, text)
