"""The layout of the table `alerts`. A key's first byte says what its row holds; messages are those of raftsched.v1."""

import struct
from collections.abc import Iterator
from itertools import takewhile

from raftsched.model.alerts import subject_of
from raftsched.store import keys
from raftsched.store.executions.table import Reads
from raftsched.v1.alert_pb2 import Alert, AlertChannel

# The number of alerts ever raised, and the index of the last report or change of a rule, u64 each.
RAISED = b"n"
DECIDED = b"i"
# (namespace, a zero byte, name) -> AlertRule
RULES = b"r"
# (the key of a rule) -> WINDOW
WINDOWS = b"w"
# (name) -> AlertChannel
CHANNELS = b"c"
# (the name of a channel) -> ChannelHealth. From level 3 on.
HEALTH = b"h"
# (place u64) -> Alert. The place is the id, with the top bit set unless the alert is a cluster alarm.
OPEN = b"o"
# (number u64, in order of resolution) -> Alert
RESOLVED = b"x"
# (channel, a zero byte, number u64) -> AlertDelivery
DELIVERIES = b"d"
# (the key of a pending delivery) -> WAITING
DELIVERY_QUEUE = b"p"

# The start of a rule's window, the alerts raised in it, and the last time that a window filled up.
WINDOW = struct.Struct(">QIQ")
# A digest of the alert's subject, and the times of the last and the next attempt; both are 0 before the first.
SUBJECT_BYTES = 8
WAITING = struct.Struct(f">{SUBJECT_BYTES}sQQ")


def rule(namespace: str, name: str) -> bytes:
    return RULES + f"{namespace}\0{name}".encode()


def channel(name: str) -> bytes:
    return CHANNELS + name.encode()


def health(name: str) -> bytes:
    return HEALTH + name.encode()


def channel_digest(message: AlertChannel) -> bytes:
    secret = f"file {message.secret_file}" if message.secret_file else message.secret
    return keys.digest_key(part.encode() for part in (message.url, secret, message.email))


def subject_digest(alert: Alert) -> bytes:
    return keys.digest_key(str(part).encode() for part in subject_of(alert))[:SUBJECT_BYTES]


def open_alert(number: int, *, is_alarm: bool) -> bytes:
    return OPEN + keys.pack_id(number if is_alarm else number | 1 << 63)


def deliveries_of(name: str) -> bytes:
    return DELIVERIES + name.encode() + b"\0"


def delivery(name: str, number: int) -> bytes:
    return deliveries_of(name) + keys.pack_id(number)


def message_id(name: str, content: bytes) -> str:
    return "msg_" + keys.digest_key((name.encode(), content)).hex()[:24]


def number_of(key: bytes) -> int:
    """The number that ends the key of an alert or a delivery."""
    return keys.unpack_id(key[-keys.ID_BYTES :])


def scan(reads: Reads, prefix: bytes, after: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
    """The rows with a prefix in order of key, from after `prefix + after`."""
    cursor = reads.cursor(reads.tables.alerts)
    if cursor.set_range((prefix + after + b"\0")[: keys.MAX_KEY_BYTES]):
        yield from takewhile(lambda row: row[0].startswith(prefix), cursor.iternext())


def scan_back(reads: Reads, prefix: bytes, before: int = keys.MAX_ID) -> Iterator[tuple[bytes, bytes]]:
    """The numbered rows with a prefix, from the last one below `before` down."""
    cursor = reads.cursor(reads.tables.alerts)
    if cursor.prev() if cursor.set_range(prefix + keys.pack_id(before)) else cursor.last():
        yield from takewhile(lambda row: row[0].startswith(prefix), cursor.iterprev())


def next_number(reads: Reads, prefix: bytes) -> int:
    return 1 + next((number_of(key) for key, _ in scan_back(reads, prefix)), 0)
