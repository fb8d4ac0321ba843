"""Chooses the node addresses of a client or worker: its argument, RAFTSCHED_NODES, or the local default."""

import contextlib
import os
import re
from collections.abc import Sequence

from raftsched.client.errors import InvalidField

NODES_VARIABLE = "RAFTSCHED_NODES"
# `raftsched dev` listens here.
DEFAULT_NODES = ("127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103")
# "host:port" or "[IPv6]:port", optionally with gRPC's default scheme.
_PLAIN_ADDRESS = re.compile(r"(?:dns:(?:///)?)?(?:\[(?P<ipv6>[^]]+)]|(?P<host>[^:/]+)):(?P<port>\d{1,5})")
_MAX_PORT = 65_535


def split_addresses(text: str) -> list[str]:
    """Splits a list of addresses at whitespace and commas."""
    return text.replace(",", " ").split()


def chosen_addresses(addresses: Sequence[str] | None) -> tuple[str, ...]:
    """Returns `addresses`, else the nodes in RAFTSCHED_NODES, else those of `raftsched dev`. Raises InvalidField."""
    if addresses is not None:
        return checked_addresses(addresses)
    text = os.environ.get(NODES_VARIABLE, "")
    named = split_addresses(text)
    # Reject stray quotes and semicolons here. gRPC would treat them as part of a host name, and report only that the
    # node is unavailable.
    if not any(stray in text for stray in "\"';"):
        with contextlib.suppress(InvalidField):
            return checked_addresses(named or DEFAULT_NODES)
    raise InvalidField(f'{text!r} is not a list of "host:port" separated by spaces or commas', field=NODES_VARIABLE)


def checked_addresses(addresses: Sequence[str]) -> tuple[str, ...]:
    """Returns the addresses without duplicates. Raises InvalidField if there is none, or one is not "host:port"."""
    if isinstance(addresses, str) or not addresses:
        raise InvalidField('must be a sequence of at least one "host:port"', field="addresses")
    for number, address in enumerate(addresses):
        host, _, port = address.rpartition(":") if isinstance(address, str) else ("", "", "")
        if not host or not (port.isascii() and port.isdigit()):
            raise InvalidField(f'{address!r} is not "host:port"', field=f"addresses[{number}]")
    return tuple(dict.fromkeys(addresses))


def host_and_port(address: str) -> tuple[str, int] | None:
    """Splits an address. Returns None for a form that only the gRPC library resolves, such as "ipv4:10.0.0.1:7101"."""
    found = _PLAIN_ADDRESS.fullmatch(address)
    if found is None or int(found["port"]) > _MAX_PORT or found["host"] in ("unix", "unix-abstract"):
        return None
    return found["ipv6"] or found["host"], int(found["port"])
