"""Detects RAFTSCHED_ environment variables that are misspelt or invalid, so that a node can warn about them."""

import re
from collections.abc import Callable, Iterator, Mapping
from difflib import get_close_matches

import click

from raftsched.cli.node.settings import VARIABLE_PREFIX, VARIABLES, SettingsError

# Client commands and workers read these variables, and often share the node's environment.
_CLIENT_VARIABLES = ("NODES", "TOKEN", "TOKEN_FILE", "BY", "CALLER", "CERTS_DIR", "HTTP_HEADERS", "WEBHOOK_SECRET")
# An invalid variable under these keys of the settings file stops the node. If it were ignored, a port could be left
# without TLS or authentication.
_SECURITY_KEYS = ("tls", "auth", "http", "cluster_secret_file")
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
    """Returns the variables without the invalid ones, and a warning for each variable that was dropped.

    `check` builds the node's settings from the given variables, and raises SettingsError if they are invalid. Release
    0.2.0 ignored the variables of settings that have no command-line option. A deployment may therefore have a wrong
    value in one, and its nodes must still start after an upgrade. The variables of _SECURITY_KEYS are never dropped.
    """

    def error_of(candidate: Mapping[str, str]) -> SettingsError | None:
        try:
            check(candidate)
        except SettingsError as error:
            return error
        return None

    optional = [name for name in VARIABLES if variables.get(name) and VARIABLES[name][0][0] not in _SECURITY_KEYS]
    usable = {name: text for name, text in variables.items() if name not in optional}
    if not error_of(variables) or error_of(usable):
        return dict(variables), []
    warnings = []
    for name in optional:
        # Some settings are valid only together, such as the SMTP server and sender. So all variables of one table of
        # the settings file are first tried together.
        table = {one: variables[one] for one in optional if VARIABLES[one][0][:-1] == VARIABLES[name][0][:-1]}
        if not error_of(usable | table):
            usable |= table
        elif error := error_of(usable | {name: variables[name]}):
            warnings.append(f"the variable {name} is invalid, and is ignored: {error}")
        else:
            usable[name] = variables[name]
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
