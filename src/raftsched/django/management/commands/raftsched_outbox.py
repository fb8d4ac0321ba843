"""`manage.py raftsched_outbox`: shows the outbox, runs a relay, and retries or discards rows that are set aside.

A *relay* sends the outbox's rows to the cluster as jobs. It *sets aside* a row that the cluster rejects, or that it
cannot safely send again. See docs/outbox.md.
"""

import contextlib
import signal
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import connections

from raftsched.client.errors import InvalidField
from raftsched.client.worker.logs import default_logging
from raftsched.common import system
from raftsched.django.outbox import relay, use_autocommit
from raftsched.outbox.relay import Relay


class Command(BaseCommand):
    help = "Show the outbox, run a relay, or retry or discard rows that are set aside."

    def add_arguments(self, parser: CommandParser) -> None:
        text = "The database with the outbox's table. The default is the setting OUTBOX_DATABASE."
        parser.add_argument("--database", choices=tuple(connections), help=text)
        actions = parser.add_subparsers(dest="action", title="actions")
        actions.add_parser("status", help="Count the rows, and list those that are set aside. This is the default.")
        actions.add_parser("relay", help="Send the outbox's jobs to the cluster, until SIGTERM or Ctrl-C.")
        for name, text in (("retry", "Retry rows that are set aside."), ("discard", "Delete rows that are set aside.")):
            actions.add_parser(name, help=text).add_argument("rows", type=int, nargs="+", metavar="ROW")

    def handle(self, *_: Any, action: str | None, **options: Any) -> None:
        chosen = relay(options["database"])
        if action == "relay":
            # A relay can safely stop at any point, so SIGTERM interrupts it even while it waits for an unreachable
            # cluster.
            for number in {*system.STOP_SIGNALS} - {signal.SIGINT}:
                signal.signal(number, signal.default_int_handler)
            with default_logging(), contextlib.suppress(KeyboardInterrupt):
                chosen.run()
            return
        use_autocommit(options["database"])
        try:
            for row_id in options.get("rows", ()):
                (chosen.retry if action == "retry" else chosen.discard)(row_id)
        except InvalidField as error:
            raise CommandError(error.message) from error
        self._show(chosen)

    def _show(self, chosen: Relay) -> None:
        backlog = chosen.backlog()
        oldest = "" if backlog.oldest is None else f", the oldest for {backlog.oldest.total_seconds():,.0f} s"
        self.stdout.write(f"waiting: {backlog.waiting:,}{oldest}\nset aside: {backlog.set_aside:,}")
        for row in chosen.set_aside():
            self.stdout.write(f"  row {row.id}, {row.handler}, request id {row.request_id!r}: {row.error}")
