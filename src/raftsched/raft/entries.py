"""The kinds of log entries.

In the log, an entry is one byte for its kind, followed by a serialized internal.v1.Entry.
"""

from raftsched.internal.v1 import command_pb2

# The first three kinds have the same numbers as in pysyncobj.
REGULAR = b"\x00"
NO_OP = b"\x01"
MEMBERSHIP = b"\x02"
# An entry with a SetLevel command, which switches the cluster to a newer release's behaviour. A node of release 0.1.0
# cannot run that behaviour, and must stop there. It stops at an unknown kind, but would silently skip an unknown
# command in a REGULAR entry. A new cluster's first entry also sets the level, but is of the kind MEMBERSHIP.
LEVEL = b"\x03"


def content_of(command: bytes) -> command_pb2.Entry:
    return command_pb2.Entry.FromString(command[1:])
