"""Progress reports of handlers: the `Progress` value, and its conversion to and from the protobuf message."""

import json
import math
from datetime import datetime
from typing import Any

from raftsched.client.errors import InvalidField
from raftsched.client.messages.frozen import frozen
from raftsched.common import masking
from raftsched.v1 import execution_pb2, worker_pb2

# See ProgressReport in worker.proto.
MAX_VALUE_BYTES = 4 * 1024
MAX_MESSAGE_LENGTH = 500

_to_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode


@frozen(kw_only=True)
class Progress:
    """An execution's progress: the arguments of the last `Context.progress` call that reached the cluster."""

    value: Any
    total: float | None = None
    message: str = ""
    # The attempt that reported the progress. Only `Client.get_execution` sets this and `report_time`.
    attempt: int | None = None
    report_time: datetime | None = None


def progress_report(value: object, total: float | None, message: str) -> worker_pb2.ProgressReport:
    """Builds the message for `Context.progress`. Raises InvalidField for an invalid argument."""
    try:
        encoded = _to_json(value).encode(errors="backslashreplace")
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidField(f"is not a JSON value ({error})", field="value") from error
    if len(encoded) > MAX_VALUE_BYTES:
        raise InvalidField(f"has {len(encoded):,} bytes as JSON; the limit is {MAX_VALUE_BYTES:,}", field="value")
    if total is not None and not (isinstance(total, int | float) and 0 <= total < math.inf):
        raise InvalidField(f"{total!r} is not a finite, non-negative number", field="total")
    if not isinstance(message, str):
        raise InvalidField("must be a str", field="message")
    text = masking.mask(message)[:MAX_MESSAGE_LENGTH].encode(errors="replace").decode()
    return worker_pb2.ProgressReport(value=encoded, total=total, message=text)


def progress_value(report: worker_pb2.ProgressReport | execution_pb2.Progress, **origin: Any) -> Progress:
    try:
        value = json.loads(report.value or b"null")
    except (ValueError, RecursionError):
        # A worker in another language may send any bytes.
        value = report.value.decode(errors="replace")
    total = int(report.total) if report.total.is_integer() else report.total
    return Progress(value=value, total=total or None, message=report.message, **origin)
