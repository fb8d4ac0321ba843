"""Collects warnings about input that a command accepted, but that may not mean what the user intended.

The warnings are printed on standard error after the command has succeeded. That way, standard error contains nothing
but the error document if a command fails with --json. Without --json, a command may print them earlier, as before a
confirmation prompt.
"""

from collections.abc import Callable, Iterable
from itertools import islice

import click

from raftsched.common.escapes import escape_controls
from raftsched.model.durations import month_warning

Warn = Callable[[str], None]

_MAX_PRINTED = 100


def warn(message: str) -> None:
    """Queues a warning for the end of the running command. Does nothing if no click command is running."""
    if context := click.get_current_context(silent=True):
        context.meta.setdefault(__name__, {})[message] = None


def exposed_secret(option: str, variable: str) -> str:
    """Returns the warning for a secret that was passed in `option`, and should be passed in `variable`."""
    return f"other users of this machine can read {option} in the process list; put a secret into {variable} instead"


def warn_about_months(expressions: Iterable[str]) -> None:
    """Warns about cron expressions such as `@every 6M`, whose M means minutes, but may have been meant as months."""
    for message in filter(None, map(month_warning, expressions)):
        warn(message)


def print_warnings(*_result: object, **_options: object) -> None:
    """Prints the queued warnings and clears them. Call it after a command succeeds, or before a confirmation prompt."""
    messages = click.get_current_context().meta.pop(__name__, ())
    for message in islice(messages, _MAX_PRINTED):
        click.echo(f"warning: {escape_controls(message)}", err=True)
    if len(messages) > _MAX_PRINTED:
        click.echo(f"warning: and {len(messages) - _MAX_PRINTED:,} more", err=True)
