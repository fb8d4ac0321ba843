"""Chooses the node addresses of a client or worker: its argument, RAFTSCHED_NODES, or the local default."""

import contextlib
import os
from collections.abc import Sequence

from raftsched.client.errors import InvalidField
from raftsched.client.transport.channels import checked_addresses

NODES_VARIABLE = "RAFTSCHED_NODES"
# `raftsched dev` listens here.
DEFAULT_NODES = ("127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103")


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
