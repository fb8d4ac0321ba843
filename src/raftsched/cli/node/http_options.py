"""The --http-* options of `raftsched node`, and their conversion to HttpSettings.

The HTTP port serves the REST API, the dashboard and the metrics.
"""

import os
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import click

from raftsched.cli.option_groups import option_group
from raftsched.cli.parsing.text_files import read_file
from raftsched.cli.parsing.values import HomePath, parse_address
from raftsched.common import masking
from raftsched.common.saved_text import NotUtf8, token_lines
from raftsched.model.errors import InvalidField
from raftsched.node.http_settings import OFF, HttpSettings, origin_of

MIN_TOKEN_LENGTH = 16
_PATH = HomePath(path_type=Path)
http_options = option_group(
    click.option(
        "--http-listen",
        metavar="HOST:PORT",
        help="Address of the REST API and the dashboard, or off to disable them.  [default: 127.0.0.1, at the port of "
        "--listen plus 1,000]",
    ),
    click.option(
        "--http-url",
        metavar="URL",
        help="URL at which browsers reach this node, if it differs from --http-listen, as behind a proxy.",
    ),
    click.option(
        "--http-host",
        "http_hosts",
        multiple=True,
        envvar=["RAFTSCHED_HTTP_HOST", "RAFTSCHED_HTTP_HOSTS"],
        metavar="NAME",
        help="Additional name to accept in the Host header, such as a load balancer's; repeat for each.",
    ),
    click.option("--http-certificate", type=_PATH, help="PEM file with the certificate for HTTPS. Needs --http-key."),
    click.option("--http-key", type=_PATH, help="PEM file with the private key of --http-certificate."),
    click.option(
        "--http-read-token-file", type=_PATH, help="File with a bearer token that allows read-only HTTP requests."
    ),
    click.option("--http-write-token-file", type=_PATH, help="File with a bearer token that allows all HTTP requests."),
    click.option(
        "--http-insecure/--no-http-insecure",
        default=None,
        help="Allow a non-loopback HTTP address without TLS or without tokens.  [default: off]",
    ),
)


def http_settings(settings: Mapping[str, Any]) -> HttpSettings:
    """Builds HttpSettings from the settings whose names begin with "http_", and reads the token files.

    Raises InvalidField.
    """

    def read(name: str, parse: Callable[[Any], Any], default: Any = "") -> Any:
        try:
            return parse(settings[f"http_{name}"]) if f"http_{name}" in settings else default
        except ValueError as error:
            raise InvalidField(f"is wrong: {error}", field=f"http.{name}") from None

    return HttpSettings(
        listen=read("listen", lambda text: OFF if text.strip().lower() == OFF else parse_address(text)),
        url=read("url", origin_of),
        hosts=read("hosts", lambda texts: tuple(map(_host_name, " ".join(texts).replace(",", " ").split())), ()),
        certificate=read("certificate", _existing, None),
        key=read("key", _existing, None),
        read_token=read("read_token_file", read_token),
        write_token=read("write_token_file", read_token),
        insecure=settings.get("http_insecure", False),
        is_enforced=settings.get("auth_enforce", False),
    )


def _host_name(text: str) -> str:
    found = re.fullmatch(r"(?:https?://)?([\w.-]+)(?::[0-9]+)?/?", text)
    if found is None:
        raise ValueError(f"{text!r} is not a host name, such as jobs.example.com")
    return found[1].encode("idna").decode()


def _existing(path: Path) -> Path:
    # Unlike Path.is_file, this does not raise for a name that is too long, such as a key in place of its path.
    if not os.path.isfile(path):
        raise ValueError(f"there is no file {path}")
    return path


def read_token(path: Path) -> str:
    """Returns the token in a file, which must be its only line apart from blank lines and comments.

    Raises ValueError, whose message never contains the token. It has the path only if that names a readable file,
    in case the user gave the token itself instead of a file name.
    """
    try:
        lines = token_lines(read_file(path, max_mib=1))
    except NotUtf8 as error:
        raise ValueError(f"{path}: {error}") from None
    except ValueError as error:
        raise ValueError(f"it must name a readable file: {error}") from None
    token = "\n".join(lines)
    if len(token) < MIN_TOKEN_LENGTH or not re.fullmatch(r"[!-~]+", token):
        found = "" if token else ", but it is empty or has only comments"
        raise ValueError(
            f"{path} must hold one line of at least {MIN_TOKEN_LENGTH} ASCII characters without blanks{found};"
            " make one with: raftsched certs secret"
        )
    masking.register("a node's token files", token)
    return token
