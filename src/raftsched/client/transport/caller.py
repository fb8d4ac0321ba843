"""The self-declared caller name that a client sends with each call, for the audit trail."""

import getpass
import os
import socket
from urllib.parse import quote

from raftsched.client.errors import InvalidField
from raftsched.common import system

CALLER_KEY = "raftsched-caller"
NAME_MAX_BYTES = 256


def caller_metadata(caller: str | None) -> tuple[tuple[str, str], ...]:
    """Returns the gRPC metadata with the name. None means RAFTSCHED_CALLER, or else user@host. Raises InvalidField."""
    name = os.environ.get("RAFTSCHED_CALLER") if caller is None else caller
    if name is None:
        name = f"{_user()}@{socket.gethostname()}"
    elif not isinstance(name, str) or not name.isprintable() or len(name.encode()) > NAME_MAX_BYTES:
        field = "RAFTSCHED_CALLER" if caller is None else "caller"
        raise InvalidField(f"must be printable text of at most {NAME_MAX_BYTES} bytes", field=field)
    return ((CALLER_KEY, quote(name, safe="@", errors="replace")),) if name else ()


def _user() -> str:
    try:
        return getpass.getuser()
    except (KeyError, OSError, ImportError):
        # Containers often run under a uid without a user name, and getpass cannot import modules while Python exits.
        return system.user_id()
