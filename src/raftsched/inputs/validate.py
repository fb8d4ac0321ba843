"""Validators for single values in requests and worker messages.

Unless noted otherwise, each `check_` function raises InvalidField with a message that says what is allowed. `field` is
the path to report in that error. Text lengths are counted in characters. The limits and their reasons are in
`raftsched.model.limits`.
"""

import math
import re

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.model import limits, sleeps
from raftsched.model.errors import InvalidField, ProtocolViolation
from raftsched.v1 import alert_pb2, event_pb2, worker_pb2

_NAMESPACE = re.compile(rf"[a-z0-9-]{{1,{limits.NAMESPACE_MAX_LENGTH}}}")
_QUEUE = re.compile(rf"[a-z0-9._-]{{1,{limits.QUEUE_MAX_LENGTH}}}")
_HANDLER = re.compile(rf"[A-Za-z0-9_.:/-]{{1,{limits.HANDLER_MAX_LENGTH}}}")
_NODE_NAME = re.compile(rf"[A-Za-z0-9_.-]{{1,{limits.NODE_NAME_MAX_LENGTH}}}")
_LABEL_KEY = re.compile(rf"[a-z0-9._/-]{{1,{limits.LABEL_KEY_MAX_LENGTH}}}")
_CONTENT_TYPE = re.compile(r"[A-Za-z0-9!#$&^_.+-]+/[A-Za-z0-9!#$&^_.+-]+(?: *;[ -~]*)?")
# A host name, an IPv4 address, or an IPv6 address in brackets.
_HOST = re.compile(r"[A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.%]{2,64}\]")
_WILDCARDS = frozenset({"0.0.0.0", "[::]"})
_PORT_MAX = 65_535
STORE_ELSEWHERE = "store the data elsewhere, and send its location"
# A workflow is created by one request, so splitting it is not always possible.
SEND_LESS = f"split the batch or the workflow, or {STORE_ELSEWHERE}"
# The control characters (C0, DEL and C1) and the Unicode line separators. They would break logs, terminals and tables.
_CONTROL = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029]")

# protobuf's own bounds: years 1–9999, and ±10,000 years.
_TIMESTAMP_MIN_S = -62_135_596_800
_TIMESTAMP_MAX_S = 253_402_300_799
_DURATION_MAX_S = 315_576_000_000
_NANOS_PER_MS = 1_000_000
_NANOS_MAX = 999_999_999


def check_signal_name(name: str) -> None:
    """Checks the name of a signal that is being sent."""
    if not name:
        raise InvalidField(f"empty; 1–{limits.SIGNAL_NAME_MAX_LENGTH} characters are allowed", field="signal")
    check_text(name, limits.SIGNAL_NAME_MAX_LENGTH, "signal")
    if sleeps.is_reserved(name):
        raise InvalidField(f"{sleeps.SIGNAL} is reserved for sleeps, which end only with their time", field="signal")


def check_namespace(namespace: str, field: str = "namespace") -> None:
    if not _NAMESPACE.fullmatch(namespace):
        raise InvalidField(f"1–{limits.NAMESPACE_MAX_LENGTH} characters of a–z, 0–9 and - are allowed", field=field)


def check_queue(queue: str, field: str = "queue") -> None:
    if not _QUEUE.fullmatch(queue):
        raise InvalidField(f"1–{limits.QUEUE_MAX_LENGTH} characters of a–z, 0–9, . _ and - are allowed", field=field)


def check_handler(handler: str, field: str = "handler") -> None:
    if not _HANDLER.fullmatch(handler):
        raise InvalidField(
            f"1–{limits.HANDLER_MAX_LENGTH} characters of A–Z, a–z, 0–9, _ . : / and - are allowed", field=field
        )


def check_source(message: event_pb2.EventFilter | alert_pb2.AlertRule, field: str) -> None:
    """Checks the namespace, queue and handler of an event filter or alert rule, where they are set."""
    if message.namespace:
        check_namespace(message.namespace, f"{field}.namespace")
    if message.queue:
        check_queue(message.queue, f"{field}.queue")
    if message.handler:
        check_handler(message.handler, f"{field}.handler")


def check_node_name(name: str, field: str) -> None:
    """Checks the name of a workflow's step, which the API calls a node."""
    if not _NODE_NAME.fullmatch(name):
        raise InvalidField(
            f"1–{limits.NODE_NAME_MAX_LENGTH} characters of A–Z, a–z, 0–9, _ . and - are allowed", field=field
        )


def check_node_id(node_id: int, field: str = "id") -> None:
    """Checks the id of a cluster node."""
    if not 1 <= node_id <= limits.NODE_ID_MAX:
        raise InvalidField(f"a node's id is 1–{limits.NODE_ID_MAX}", field=field)


def check_node_address(address: str, field: str = "address") -> None:
    """Checks the "host:port" address at which other nodes reach a cluster node."""
    host, _, port = address.rpartition(":")
    if not _HOST.fullmatch(host) or not (port.isascii() and port.isdigit()) or not 1 <= int(port) <= _PORT_MAX:
        raise InvalidField("must be host:port", field=field)
    if host in _WILDCARDS:
        raise InvalidField(f"{host} is not an address that others can connect to", field=field)


def check_text(text: str, max_length: int, field: str) -> None:
    """Checks free-form text for its length and for control characters. Empty text is allowed."""
    if len(text) > max_length:
        raise InvalidField(
            f"{len(text)} characters are too many; at most {max_length} are allowed", field=field, limit=str(max_length)
        )
    if not text.isprintable() and _CONTROL.search(text):
        raise InvalidField("control characters are not allowed", field=field)


def check_payload(payload: bytes, field: str = "payload") -> None:
    if len(payload) > limits.PAYLOAD_MAX_BYTES:
        raise InvalidField(
            f"{len(payload):,} bytes are too many; at most {limits.PAYLOAD_MAX_BYTES:,} are allowed: {STORE_ELSEWHERE}",
            field=field,
            limit=str(limits.PAYLOAD_MAX_BYTES),
        )


def check_content_type(content_type: str, field: str = "content_type") -> None:
    if len(content_type) > limits.CONTENT_TYPE_MAX_LENGTH or not _CONTENT_TYPE.fullmatch(content_type):
        raise InvalidField(
            f"must be a media type such as application/json, up to {limits.CONTENT_TYPE_MAX_LENGTH} characters "
            "of printable ASCII",
            field=field,
        )


def check_label(key: str, value: str, field: str = "labels") -> None:
    """Checks one label. An error about the value has the field path `field[key]`."""
    if not _LABEL_KEY.fullmatch(key):
        raise InvalidField(
            f"the key `{key[: limits.LABEL_KEY_MAX_LENGTH]}` is not 1–{limits.LABEL_KEY_MAX_LENGTH} characters"
            " of a–z, 0–9, . _ / and -",
            field=field,
        )
    check_text(value, limits.LABEL_VALUE_MAX_LENGTH, f"{field}[{key}]")


def check_request_id(request_id: str, field: str = "request_id") -> None:
    """Checks a request id that the caller has set. It must not be empty."""
    if not request_id:
        raise InvalidField(
            f"empty; 1–{limits.REQUEST_ID_MAX_LENGTH} characters are allowed, or leave it unset", field=field
        )
    check_text(request_id, limits.REQUEST_ID_MAX_LENGTH, field)


def check_id(number: int, field: str = "id") -> None:
    """Rejects 0, which is never the id of a job, execution or session."""
    if not number:
        raise InvalidField("0 or unset; ids start at 1", field=field)


def check_job_name(name: str, field: str = "name") -> None:
    """Checks a job name that is used for a lookup, and so must not be empty."""
    if not name:
        raise InvalidField(f"empty; 1–{limits.NAME_MAX_LENGTH} characters are allowed", field=field)
    check_text(name, limits.NAME_MAX_LENGTH, field)


def check_hello(hello: worker_pb2.Hello) -> None:
    """Checks the first message of a worker's stream. Raises ProtocolViolation."""
    try:
        if not hello.worker:
            raise InvalidField(f"empty; 1–{limits.WORKER_NAME_MAX_LENGTH} characters are allowed", field="hello.worker")
        check_text(hello.worker, limits.WORKER_NAME_MAX_LENGTH, "hello.worker")
        if not 1 <= len(hello.queues) <= limits.SESSION_QUEUES_MAX:
            raise InvalidField(
                f"{len(hello.queues)} queues; 1–{limits.SESSION_QUEUES_MAX} are allowed", field="hello.queues"
            )
        for number, queue in enumerate(hello.queues):
            check_queue(queue, f"hello.queues[{number}]")
        if len(set(hello.queues)) != len(hello.queues):
            raise InvalidField("a queue is named twice", field="hello.queues")
        if len(hello.handlers) > limits.SESSION_HANDLERS_MAX:
            raise InvalidField(
                f"{len(hello.handlers):,} handlers; up to {limits.SESSION_HANDLERS_MAX:,} are allowed",
                field="hello.handlers",
            )
        for number, handler in enumerate(hello.handlers):
            check_handler(handler, f"hello.handlers[{number}]")
        if hello.served_namespace not in ("", "*"):
            check_namespace(hello.served_namespace, "hello.served_namespace")
        if hello.HasField("slot_pool"):
            _check_slot_pool(hello.slot_pool)
    except InvalidField as error:
        raise ProtocolViolation(error.message, field=error.field) from None


def _check_slot_pool(pool: worker_pb2.SlotPool) -> None:
    if not 1 <= pool.slots <= limits.SESSION_SLOTS_MAX:
        raise InvalidField(f"must be 1–{limits.SESSION_SLOTS_MAX:,}", field="hello.slot_pool.slots")
    if not 1 <= len(pool.handlers) <= limits.SESSION_HANDLERS_MAX:
        raise InvalidField(f"must have 1–{limits.SESSION_HANDLERS_MAX:,} names", field="hello.slot_pool.handlers")
    for number, handler in enumerate(pool.handlers):
        check_handler(handler, f"hello.slot_pool.handlers[{number}]")


def timestamp_ms(timestamp: Timestamp, field: str) -> int:
    """Converts a Timestamp to milliseconds since the epoch. Raises InvalidField if it is out of range.

    Rounds up, so that nothing happens early, but never past the end of the year 9999.
    """
    seconds, nanos = timestamp.seconds, timestamp.nanos
    if not (_TIMESTAMP_MIN_S <= seconds <= _TIMESTAMP_MAX_S and 0 <= nanos <= _NANOS_MAX):
        raise InvalidField(
            "not a valid Timestamp: give seconds (not milliseconds) of the years 1–9999, and nanos in 0–999,999,999",
            field=field,
        )
    return min(seconds * 1000 - (-nanos // _NANOS_PER_MS), _TIMESTAMP_MAX_S * 1000 + 999)


def duration_ms(duration: Duration, field: str, *, low_ms: int, high_ms: int) -> int:
    """Converts a Duration to milliseconds. Raises InvalidField if it is malformed or outside `low_ms` to `high_ms`.

    Also rejects fractions of a millisecond, since rounding them would make a schedule's ticks drift.
    """
    seconds, nanos = duration.seconds, duration.nanos
    if abs(seconds) > _DURATION_MAX_S or abs(nanos) > _NANOS_MAX or seconds * nanos < 0:
        raise InvalidField(
            "not a valid Duration: seconds and nanos must have the same sign, and nanos must be below one second",
            field=field,
        )
    if nanos % _NANOS_PER_MS:
        raise InvalidField("not a whole number of milliseconds", field=field)
    length_ms = milliseconds(duration)
    if not low_ms <= length_ms <= high_ms:
        raise InvalidField(
            f"{duration_text(length_ms)} is not within {duration_text(low_ms)} – {duration_text(high_ms)}", field=field
        )
    return length_ms


def milliseconds(duration: Duration) -> int:
    """Converts a Duration that `duration_ms` has already validated."""
    return duration.seconds * 1000 + duration.nanos // _NANOS_PER_MS


def duration_text(length_ms: int) -> str:
    """Formats a duration for an error message, in the largest unit that divides it evenly."""
    for unit_ms, unit in (
        (limits.YEAR_MS, "year"),
        (limits.DAY_MS, "day"),
        (limits.HOUR_MS, "h"),
        (limits.SECOND_MS, "s"),
    ):
        if length_ms and length_ms % unit_ms == 0:
            count = length_ms // unit_ms
            return f"{count} {unit}{'s' if count > 1 and unit_ms >= limits.DAY_MS else ''}"
    return f"{length_ms} ms" if length_ms else "0"


def rate(per_s: float, field: str) -> int:
    """Converts a rate per second to its stored form, executions per 1,000 seconds. Raises InvalidField."""
    if per_s == 0:
        return 0
    # The negated comparison also rejects NaN.
    if not (math.isfinite(per_s) and limits.RATE_PER_S_MIN <= per_s <= limits.RATE_PER_S_MAX):
        raise InvalidField(f"{per_s} is not between {limits.RATE_PER_S_MIN} and {limits.RATE_PER_S_MAX:,}", field=field)
    stored = round(per_s * 1000)
    if not math.isclose(stored, per_s * 1000, rel_tol=1e-9):
        raise InvalidField(f"{per_s} is not a multiple of {limits.RATE_PER_S_MIN}", field=field)
    return stored
