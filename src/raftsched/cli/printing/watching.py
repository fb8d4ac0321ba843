"""Implements `--watch`, which repeats a read-only command until Ctrl-C.

A terminal is redrawn in place. A pipe gets the output again only when it has changed.
"""

import functools
import io
import json
import sys
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout, suppress
from datetime import datetime
from time import sleep
from typing import Any

import click
from rich.console import Console
from rich.live import Live
from rich.text import Text

from raftsched.cli.connection import Connection, connects_to_read
from raftsched.cli.printing.exit_codes import ERROR, UNAVAILABLE

EVERY_S = 2


class _Screen(io.StringIO):
    """An output buffer that claims to be a terminal, so that commands format their output for one."""

    def isatty(self) -> bool:
        return True


def connects_and_watches(function: Callable[..., None]) -> Callable[..., None]:
    """Decorates a command like `connects_to_read`, and adds --watch."""

    @functools.wraps(function)
    def repeated(connection: Connection, watch: bool, **options: Any) -> None:
        show = functools.partial(function, connection, **options)
        if not watch:
            show()
            return
        if options.get("wait"):
            raise click.UsageError("give either --wait or --watch")
        with suppress(KeyboardInterrupt):
            terminal = Console(file=sys.stdout)
            if terminal.is_interactive and not connection.as_json:
                _redraw(show, terminal)
            else:
                _print_changes(show, as_json=connection.as_json)

    option = click.option("--watch", "-w", is_flag=True, help=f"Refresh every {EVERY_S} seconds, until Ctrl-C.")
    return option(connects_to_read(repeated))


def _redraw(show: Callable[[], None], terminal: Console) -> None:
    with Live(console=terminal, auto_refresh=False, redirect_stdout=False, redirect_stderr=False) as live:
        while True:
            errors = io.StringIO()
            try:
                with redirect_stderr(errors):
                    output = _output_of(show, _Screen())
            except SystemExit:
                live.stop()
                click.echo(errors.getvalue(), err=True, nl=False)
                raise
            heading = Text(f"{datetime.now().astimezone():%H:%M:%S}, every {EVERY_S}s; Ctrl-C ends\n", style="dim")
            live.update(Text.assemble(heading, Text.from_ansi((output + errors.getvalue()).rstrip())), refresh=True)
            sleep(EVERY_S)


def _print_changes(show: Callable[[], None], *, as_json: bool) -> None:
    last = ""
    while True:
        output = _output_of(show, io.StringIO())
        if output and output != last:
            click.echo(json.dumps(json.loads(output)) if as_json else output)
        last = output
        sleep(EVERY_S)


def _output_of(show: Callable[[], None], output: io.StringIO) -> str:
    """Runs `show` and returns its captured output.

    The watch continues if the cluster is unavailable. It also continues if the command prints something and exits with
    1, as `cluster status` does for an unhealthy node. Any other failure, such as an unknown job, ends it.
    """
    try:
        with redirect_stdout(output):
            show()
    except SystemExit as end:
        if end.code != UNAVAILABLE and not (end.code == ERROR and output.getvalue()):
            raise
    return output.getvalue()
