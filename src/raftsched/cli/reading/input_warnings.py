"""Warns about input that a command accepted but that may not mean what its author thinks.

Warnings go to standard error once the command has succeeded, so a failure with --json still prints one document there.
"""

from collections.abc import Callable, Iterable
from itertools import islice

import click

from raftsched.cli.printing.output import harmless
from raftsched.client.messages import quartz
from raftsched.model.cron_dialects import weekday_warning
from raftsched.model.durations import month_warning

Warn = Callable[[str], None]

_MAX_PRINTED = 100


def warn(message: str) -> None:
    """Keeps a warning for the end of the running command. Outside a command, nobody is there to read it."""
    if context := click.get_current_context(silent=True):
        context.meta.setdefault(__name__, {})[message] = None


def exposed_secret(option: str, variable: str) -> str:
    return f"other users of this machine can read {option} in the process list; put a secret into {variable} instead"


def warn_about_weekdays(expressions: Iterable[str]) -> None:
    """Warns about each cron expression whose weekday numbers may be Quartz's, and about `@every 6M`."""
    expressions = list(expressions)
    for message in filter(None, map(month_warning, expressions)):
        warn(message)
    for message in filter(None, map(weekday_warning, expressions)):
        warn(message)
        # The SDK would repeat the warning in the log.
        quartz.log.disabled = True
        click.get_current_context().call_on_close(lambda: setattr(quartz.log, "disabled", False))


def print_warnings(*_result: object, **_options: object) -> None:
    """Prints each kept warning once. Call it after a command has succeeded, and before asking for a confirmation."""
    messages = click.get_current_context().meta.pop(__name__, ())
    for message in islice(messages, _MAX_PRINTED):
        click.echo(f"warning: {harmless(message)}", err=True)
    if len(messages) > _MAX_PRINTED:
        click.echo(f"warning: and {len(messages) - _MAX_PRINTED:,} more", err=True)
