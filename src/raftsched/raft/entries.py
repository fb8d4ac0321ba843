"""The kinds of log entries. The kind is the first byte of a command, and a serialized internal.v1.Entry follows."""

from raftsched.internal.v1 import command_pb2

# The first three have pysyncobj's numbers.
REGULAR = b"\x00"
NO_OP = b"\x01"
MEMBERSHIP = b"\x02"
# Holds SetLevel. Release 0.1.0 stops at a kind that it does not know, whereas it would skip an unknown command.
LEVEL = b"\x03"


def content_of(command: bytes) -> command_pb2.Entry:
    return command_pb2.Entry.FromString(command[1:])
