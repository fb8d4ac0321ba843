"""The --auth-* options of `raftsched node`, and their conversion to AuthSettings."""

import re
from collections.abc import Callable, Mapping
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import click

from raftsched.cli.node.http_options import read_token
from raftsched.cli.node.initial_tokens import read_initial_tokens
from raftsched.cli.option_groups import option_group
from raftsched.cli.parsing.values import HomePath
from raftsched.model.errors import InvalidField
from raftsched.node.auth_settings import AuthSettings

auth_options = option_group(
    click.option(
        "--auth-admin-token-file",
        type=HomePath(path_type=Path),
        help="File with a token that has the admin role in all namespaces, on this node only.",
    ),
    click.option(
        "--auth-initial-tokens-file",
        type=HomePath(path_type=Path),
        help="File with the roles and hashes of a new cluster's tokens, from `cluster init`. A cluster whose access "
        "mode was never set creates these tokens, and then enforces roles.",
    ),
    click.option(
        "--auth-enforce/--no-auth-enforce",
        default=None,
        help="Enforce roles on this node, even if `auth enforce` has not been run for the cluster.  [default: off]",
    ),
    click.option(
        "--auth-user-header",
        metavar="NAME",
        help="HTTP header in which a trusted proxy sends the authenticated user name. Needs --auth-trusted-proxy.",
    ),
    click.option(
        "--auth-trusted-proxy",
        "auth_trusted_proxies",
        multiple=True,
        envvar="RAFTSCHED_AUTH_TRUSTED_PROXY",
        metavar="ADDRESS",
        help="IP address or network of a proxy whose --auth-user-header is trusted; repeat for each.",
    ),
)


def auth_settings(settings: Mapping[str, Any]) -> AuthSettings:
    """Builds AuthSettings from the settings whose names begin with "auth_", and reads the files that they name.

    Raises InvalidField.
    """

    def read(name: str, parse: Callable[[Any], Any], default: Any = "") -> Any:
        try:
            return parse(settings[f"auth_{name}"]) if f"auth_{name}" in settings else default
        except ValueError as error:
            raise InvalidField(f"is wrong: {error}", field=f"auth.{name}") from None

    return AuthSettings(
        admin_token=read("admin_token_file", read_token),
        initial_grants=read("initial_tokens_file", read_initial_tokens, ()),
        enforce=settings.get("auth_enforce", False),
        user_header=read("user_header", _header_name),
        trusted_proxies=read(
            "trusted_proxies", lambda texts: tuple(map(ip_network, " ".join(texts).replace(",", " ").split())), ()
        ),
    )


def _header_name(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9-]+", text):
        raise ValueError(f"{text!r} is not the name of a header, such as X-Forwarded-User")
    return text
