"""Detects RAFTSCHED_ environment variables that are misspelt or invalid, so that a node can warn about them."""

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from difflib import get_close_matches

import click

from raftsched.cli.node.settings import VARIABLE_PREFIX, VARIABLES, SettingsError

# Client commands and workers read these variables, and often share the node's environment.
_CLIENT_VARIABLES = ("NODES", "TOKEN", "TOKEN_FILE", "BY", "CALLER", "CERTS_DIR", "HTTP_HEADERS", "WEBHOOK_SECRET")
# The node can safely run with the defaults of these settings, so an invalid value in their variables gets only a
# warning. Any other invalid variable stops the node: ignoring it could open a port, delete history or lose alerts.
_TUNING_VARIABLES = tuple(
    VARIABLE_PREFIX + name
    for name in (
        "STARTED_AFTER",
        "DRAIN_GRACE",
        "LOG_KEEP_ENTRIES",
        "DISK_RESERVE",
        "VERIFY_EVERY",
        "UPGRADE_ALARM_AFTER",
    )
)
# Kubernetes injects variables such as RAFTSCHED_SERVICE_HOST for each Service whose name begins with "raftsched".
_KUBERNETES_VARIABLE = re.compile(
    r"\w+_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?)=.*|\w+_PORT=(tcp|udp|sctp)://.*"
)


def option_variables(command: click.Command) -> set[str]:
    """Returns the names of the environment variables that click reads for the command's options."""
    names = {f"{VARIABLE_PREFIX}{option.name}".upper() for option in command.params}
    for option in command.params:
        names.update([option.envvar] if isinstance(option.envvar, str) else option.envvar or ())
    return names


def usable_variables(
    variables: Mapping[str, str], check: Callable[[Mapping[str, str]], object]
) -> tuple[dict[str, str], list[str]]:
    """Returns the variables without the invalid ones among _TUNING_VARIABLES, and a warning for each of those.

    `check` builds the node's settings from the given variables, and raises SettingsError if they are invalid. Release
    0.2.0 did not read these variables. A deployment may therefore have a wrong value in one, and its nodes must still
    start after an upgrade. Raises SettingsError if any other setting is invalid.
    """
    usable = {name: text for name, text in variables.items() if name not in _TUNING_VARIABLES}
    tuning = {name: variables[name] for name in _TUNING_VARIABLES if name in variables}
    with suppress(SettingsError):
        # A valid variable may override an invalid value in the file, so all variables are first tried together.
        check(variables)
        return dict(variables), []
    check(usable)
    warnings = []
    for name, text in tuning.items():
        try:
            check(usable | {name: text})
        except SettingsError as error:
            warnings.append(f"the variable {name} is invalid, and is ignored: {error}")
        else:
            usable[name] = text
    return usable, warnings


def unknown_variables(environment: Mapping[str, str], command: click.Command) -> Iterator[str]:
    """Yields a warning for each unknown RAFTSCHED_ variable. Values are omitted, since they may be secrets."""
    known = {name.removeprefix(VARIABLE_PREFIX) for name in (*VARIABLES, *option_variables(command))}
    known.update(_CLIENT_VARIABLES)
    for name, value in sorted(environment.items()):
        own = name.removeprefix(VARIABLE_PREFIX)
        if own != name and own not in known and not _KUBERNETES_VARIABLE.fullmatch(f"{name}={value}"):
            hints = (f"; did you mean {VARIABLE_PREFIX}{one}?" for one in get_close_matches(own, sorted(known), 1, 0.7))
            yield f"the variable {name} is not a setting, and is ignored{''.join(hints)}"
