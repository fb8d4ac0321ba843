"""Detects RAFTSCHED_ environment variables that are misspelt, so that a node can warn about them."""

import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches

import click

from raftsched.cli.node.settings import VARIABLE_PREFIX, VARIABLES

# Client commands and workers read these variables, and often share the node's environment.
_CLIENT_VARIABLES = ("NODES", "TOKEN", "TOKEN_FILE", "BY", "CALLER", "CERTS_DIR", "HTTP_HEADERS", "WEBHOOK_SECRET")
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


def unknown_variables(environment: Mapping[str, str], command: click.Command) -> Iterator[str]:
    """Yields a warning for each unknown RAFTSCHED_ variable. Values are omitted, since they may be secrets."""
    known = {name.removeprefix(VARIABLE_PREFIX) for name in (*VARIABLES, *option_variables(command))}
    known.update(_CLIENT_VARIABLES)
    for name, value in sorted(environment.items()):
        own = name.removeprefix(VARIABLE_PREFIX)
        if own != name and own not in known and not _KUBERNETES_VARIABLE.fullmatch(f"{name}={value}"):
            hints = (f"; did you mean {VARIABLE_PREFIX}{one}?" for one in get_close_matches(own, sorted(known), 1, 0.7))
            yield f"the variable {name} is not a setting, and is ignored{''.join(hints)}"
