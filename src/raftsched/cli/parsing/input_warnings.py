"""Collects warnings about input that a command accepted, but that may not mean what the user intended.

The warnings are printed on standard error after the command has succeeded. That way, standard error contains nothing
but the error document if a command fails with --json. Without --json, a command may print them earlier, as before a
confirmation prompt.
"""

from collections.abc import Callable, Iterable
from itertools import islice

import click

from raftsched.client.messages import quartz
from raftsched.common.escapes import escape_controls
from raftsched.model.cron_dialects import weekday_warning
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


def warn_about_weekdays(expressions: Iterable[str]) -> None:
    """Warns about ambiguous cron expressions.

    Their weekday numbers may follow Quartz's numbering, which is one higher than cron's. The M in `@every 6M` means
    minutes, but may have been meant as months.
    """
    expressions = list(expressions)
    for message in filter(None, map(month_warning, expressions)):
        warn(message)
    for message in filter(None, map(weekday_warning, expressions)):
        warn(message)
        # The SDK would log the same warning again, so its logger is disabled until the command ends.
        quartz.log.disabled = True
        click.get_current_context().call_on_close(lambda: setattr(quartz.log, "disabled", False))


def print_warnings(*_result: object, **_options: object) -> None:
    """Prints the queued warnings and clears them. Call it after a command succeeds, or before a confirmation prompt."""
    messages = click.get_current_context().meta.pop(__name__, ())
    for message in islice(messages, _MAX_PRINTED):
        click.echo(f"warning: {escape_controls(message)}", err=True)
    if len(messages) > _MAX_PRINTED:
        click.echo(f"warning: and {len(messages) - _MAX_PRINTED:,} more", err=True)
