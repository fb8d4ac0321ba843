"""Shows the progress of a long command on standard error."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import click
from rich.console import Console
from rich.text import Text

from raftsched.cli.connection import Connection
from raftsched.common.escapes import escape_controls

LOG_EVERY_S = 10.0

Show = Callable[[str], None]


@contextmanager
def progress(connection: Connection, first: str, *, has_status_line: bool = True) -> Iterator[Show]:
    """Yields a function that shows a progress message. `first` is the initial message on a terminal.

    A terminal shows one status line, which is erased at the end. A pipe or file gets a new line at most every
    LOG_EVERY_S seconds. So does a terminal without `has_status_line`. With --json, nothing is shown.
    """
    if has_status_line and sys.stderr.isatty() and not connection.as_json:
        with Console(stderr=True).status(Text(first)) as status:
            yield lambda text: status.update(Text(escape_controls(text)))
        return
    logged, logged_s = "", time.monotonic()

    def log(text: str) -> None:
        nonlocal logged, logged_s
        if not connection.as_json and text != logged and time.monotonic() >= logged_s + LOG_EVERY_S:
            logged, logged_s = text, time.monotonic()
            click.echo(escape_controls(text), err=True)

    yield log
