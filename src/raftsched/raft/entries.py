"""The kinds of log entries.

In the log, an entry is one byte for its kind, followed by a serialized internal.v1.Entry.
"""

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ImpossibleState, RaftschedError

# The first three kinds have the same numbers as in pysyncobj.
REGULAR = b"\x00"
NO_OP = b"\x01"
MEMBERSHIP = b"\x02"
# An entry with a SetLevel command, which switches the cluster to a newer release's behaviour. It is applied like a
# REGULAR entry, but no release, however old, skips it as an unknown command.
LEVEL = b"\x03"


def content_of(command: bytes) -> command_pb2.Entry:
    return command_pb2.Entry.FromString(command[1:])


def stamp_of(command: bytes) -> int:
    """Returns an entry's time by the replicated clock, or 0 for a malformed entry, which the state machine skips."""
    try:
        return content_of(command).now_ms
    except DecodeError:
        return 0


def to_apply(command: bytes) -> bytes:
    """Returns the part of an entry that the state machine gets. Raises ImpossibleState for an unknown kind."""
    kind = command[:1]
    if kind not in (REGULAR, NO_OP, MEMBERSHIP, LEVEL):
        raise ImpossibleState(f"it is of a kind that this version does not know: {kind.hex()}")
    return b"" if kind == NO_OP else command[1:]


def cause_of(error: Exception) -> str:
    """Describes the error with which an entry has failed."""
    return error.message if isinstance(error, RaftschedError) else repr(error)
