"""The keys and rows of the table `alerts`.

The first byte of a key selects one of the kinds of rows below. The messages are those of raftsched.v1.
"""

import struct
from collections.abc import Iterator
from itertools import takewhile

from raftsched.model.alerts import subject_of
from raftsched.store import keys
from raftsched.store.cursors import seek_before
from raftsched.store.environment import Reads
from raftsched.v1.alert_pb2 import Alert, AlertChannel

# The key of the number of alerts ever raised (u64).
RAISED = b"n"
# The key of a log index (u64): that of the last change of a rule, or of the last ReportAlerts, the command with which a
# node reports alerts that arise from time or from a machine's condition. A ReportAlerts that was computed from the
# state before that index is ignored.
DECIDED = b"i"
# (namespace, a zero byte, name) -> AlertRule
RULES = b"r"
# (the key of a rule) -> WINDOW
WINDOWS = b"w"
# (name) -> AlertChannel
CHANNELS = b"c"
# (the name of a channel) -> ChannelHealth.
HEALTH = b"h"
# (id u64) -> Alert. The id's top bit is set unless the alert is a cluster alarm, so that alarms sort first.
OPEN = b"o"
# (the id of an open alert u64) -> a SENT for each recent repeat that counts against one of the alert's allowances, and
# for each line that it has sent recently.
ALLOWANCE = b"a"
# (the id of a crontab line's open alert about overlaps u64) -> LAST_SKIP.
LAST_SKIPS = b"s"
# (number u64, in order of resolution) -> Alert
RESOLVED = b"x"
# (channel, a zero byte, number u64) -> AlertDelivery
DELIVERIES = b"d"
# (the key of a pending delivery) -> WAITING
DELIVERY_QUEUE = b"p"

# The rate limit on a rule's alerts: the start of the current time window, the alerts raised in it, and the last time
# that a window reached its maximum.
WINDOW = struct.Struct(">QIQ")
# The time of a message, and a mark: the allowance that the message has used, or the digest of one of its lines.
MARK_BYTES = 8
SENT = struct.Struct(f">Q{MARK_BYTES}s")
ORDINARY, ALARMING = b"ordinary", b"alarming"
# The time of the latest skipped tick, and the number of runs that have started since.
LAST_SKIP = struct.Struct(">QI")
# WAITING has a hash of the alert's *subject* (what it is about, such as one rule and job), and the times of the last
# and next delivery attempts (0 before the first).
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


def allowance(number: int) -> bytes:
    return ALLOWANCE + keys.pack_id(number)


def line_mark(numbered_pattern: tuple[str, int]) -> bytes:
    return keys.digest_key(str(part).encode() for part in numbered_pattern)[:MARK_BYTES]


def last_skip(number: int) -> bytes:
    return LAST_SKIPS + keys.pack_id(number)


def deliveries_of(name: str) -> bytes:
    return DELIVERIES + name.encode() + b"\0"


def delivery(name: str, number: int) -> bytes:
    return deliveries_of(name) + keys.pack_id(number)


def message_id(name: str, content: bytes) -> str:
    return "msg_" + keys.digest_key((name.encode(), content)).hex()[:24]


def number_of(key: bytes) -> int:
    """Returns the number at the end of an alert's or a delivery's key."""
    return keys.unpack_id(key[-keys.ID_BYTES :])


def scan(reads: Reads, prefix: bytes, after: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows with this prefix in key order, starting after the key `prefix + after`."""
    cursor = reads.cursor(reads.tables.alerts)
    if cursor.set_range((prefix + after + b"\0")[: keys.MAX_KEY_BYTES]):
        yield from takewhile(lambda row: row[0].startswith(prefix), cursor.iternext())


def scan_back(reads: Reads, prefix: bytes, before: int = keys.MAX_ID) -> Iterator[tuple[bytes, bytes]]:
    """Yields the numbered rows with this prefix in descending order, starting below the number `before`."""
    cursor = reads.cursor(reads.tables.alerts)
    if seek_before(cursor, prefix + keys.pack_id(before)):
        yield from takewhile(lambda row: row[0].startswith(prefix), cursor.iterprev())


def next_number(reads: Reads, prefix: bytes) -> int:
    return 1 + next((number_of(key) for key, _ in scan_back(reads, prefix)), 0)
