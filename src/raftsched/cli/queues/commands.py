"""`raftsched queue`: shows queues and their workers, and pauses and resumes queues."""

from typing import Any

import click

from raftsched.cli.connection import Connection, connects, request_id_option
from raftsched.cli.parsing.names import QUEUE
from raftsched.cli.parsing.values import WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import duration_ms, local_time, print_facts, print_json, shortened
from raftsched.cli.printing.responses import print_list, table
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import Queue, WorkerStatus
from raftsched.model.phrases import rough_duration

_NAME = click.argument("name", type=QUEUE)
_LIMIT = click.option(
    "--limit", type=WholeNumber(1, 1_000_000), default=100, show_default=True, help="Maximum number of rows."
)


@click.group("queue", epilog=EXIT_CODES_HELP)
def queue() -> None:
    """Show, pause and resume queues."""


@queue.command("list", epilog=EXIT_CODES_HELP)
@click.option("--prefix", default="", help="Show only queues whose name begins with this text.")
@click.option("--busy", is_flag=True, help="Show only queues that are paused or have ready or running executions.")
@_LIMIT
@connects_and_watches
def list_queues(connection: Connection, prefix: str, busy: bool, limit: int) -> None:
    """List queues with their backlog, its age, and their rates.

    The column "oldest" shows how long the oldest ready execution has waited. Rates cover the last minute.

    \b
    Examples:
      raftsched queue list --busy
    """
    columns = ("queue", "state", "ready", "oldest", "running", "workers", "done/s", "failed/s")
    with connection.client() as client:
        found = client.queues(prefix=prefix, busy=busy, linearizable=True)
        print_list(connection, "queues", found, limit, table(columns, _queue_row, empty="no queues found"))


@queue.command("get", epilog=EXIT_CODES_HELP)
@_NAME
@connects_and_watches
def get(connection: Connection, name: str) -> None:
    """Show one queue.

    \b
    Examples:
      raftsched queue get mail
    """
    with connection.client() as client:
        _print_queue(connection, client.get_queue(name, linearizable=True))


@queue.command("pause", epilog=EXIT_CODES_HELP)
@_NAME
@click.option("--note", default="", help="Reason for the pause, which `queue get` and `why` show.")
@request_id_option
@connects
def pause(connection: Connection, name: str, note: str, request_id: str | None) -> None:
    """Stop leasing a queue's executions to workers.

    Jobs still fire, and their executions wait in the queue. Executions that are already leased continue.

    \b
    Examples:
      raftsched queue pause mail --note "provider is down"
    """
    with connection.client() as client:
        _print_queue(connection, client.pause_queue(name, note=note, request_id=request_id))


@queue.command("resume", epilog=EXIT_CODES_HELP)
@_NAME
@request_id_option
@connects
def resume(connection: Connection, name: str, request_id: str | None) -> None:
    """Lease a paused queue's executions to workers again.

    \b
    Examples:
      raftsched queue resume mail
    """
    with connection.client() as client:
        _print_queue(connection, client.resume_queue(name, request_id=request_id))


@queue.command("workers", epilog=EXIT_CODES_HELP)
@click.argument("name", type=QUEUE, required=False)
@_LIMIT
@connects_and_watches
def workers(connection: Connection, name: str | None, limit: int) -> None:
    """List the workers of one queue, or of all.

    \b
    Examples:
      raftsched queue workers mail
    """
    columns = ("session", "worker", "state", "leased", "namespace", "queues", "handlers")
    with connection.client() as client:
        found = client.workers(queue=name or "", linearizable=True)
        print_list(connection, "workers", found, limit, table(columns, _worker_row, empty="no workers found"))


def _print_queue(connection: Connection, found: Queue) -> None:
    if connection.as_json:
        print_json(found)
        return
    facts = {
        "queue": found.name,
        "state": _state(found),
        "paused since": found.pause_time,
        "paused by": found.paused_by,
        "note": found.pause_note,
        "ready": found.ready,
        "oldest ready": _age(found),
        "running": found.running,
        "workers": found.workers,
        "ready/s": _rate(found.rates.ready_per_s),
        "leased/s": _rate(found.rates.leased_per_s),
        "done/s": _rate(found.rates.succeeded_per_s),
        "failed/s": _rate(found.rates.failed_per_s),
    }
    print_facts(facts.items())


def _queue_row(found: Queue) -> tuple[Any, ...]:
    rates = map(_rate, (found.rates.succeeded_per_s, found.rates.failed_per_s))
    return found.name, _state(found), found.ready, _age(found), found.running, found.workers, *rates


def _worker_row(worker: WorkerStatus) -> tuple[Any, ...]:
    state, handlers = "draining" if worker.draining else "serving", shortened(", ".join(worker.handlers)) or "any"
    if worker.ejected_handlers and not worker.draining:
        state = f"ejected for {shortened(', '.join(worker.ejected_handlers))}"
    if worker.absent_since:
        state = f"absent since {local_time(worker.absent_since)}"
    return worker.session, worker.name, state, worker.leased, worker.namespace or "*", worker.queues, handlers


def _state(found: Queue) -> str:
    return "paused" if found.paused else "open"


def _age(found: Queue) -> str | None:
    return None if found.oldest_ready_age is None else rough_duration(duration_ms(found.oldest_ready_age))


def _rate(per_s: float) -> str:
    return f"{per_s:.0f}" if per_s >= 10 else f"{per_s:.2g}"
