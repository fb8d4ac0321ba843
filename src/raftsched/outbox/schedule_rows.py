"""Defines the outbox rows that hold a change of a task's named schedule instead of a job.

    request_id: REQUEST_ID_PREFIX, a hash of the schedule's namespace and job name, "/", a random id
    job: _MARKER, an ApplyRequest

The changes of one schedule must arrive in order, and a relay of release 0.5.0 would set them aside as invalid jobs. So
`due_ms` is stored with DUE_OFFSET_MS added, which is larger than a signal's offset: those relays never find the rows
due, and they wait for a newer relay. SQL recognizes the rows by the prefix of their request ids.

The request has `remember_request`. Otherwise the cluster would forget an unschedule that found nothing to remove, and a
slow relay's repeat of it could remove the schedule that a later row has created.
"""

import hashlib
import uuid
from importlib.util import find_spec
from typing import Any

from google.protobuf.message import DecodeError

from raftsched.client.calls.create_together import ScopedKey
from raftsched.client.errors import InvalidField
from raftsched.client.messages.convert_schedules import recurrence
from raftsched.client.messages.fields import checked_request_id
from raftsched.client.tasks.named_schedules import OutgoingSchedule
from raftsched.inputs import validate
from raftsched.model import errors as node_errors
from raftsched.model.cron import parse_cron
from raftsched.model.cron_input import every_ms, resolve_expression
from raftsched.model.limits import INTERVAL_MAX_MS, INTERVAL_MIN_MS
from raftsched.model.zones import zone
from raftsched.outbox.table import Claimed, SetAside, check_payload, now_ms
from raftsched.v1 import apply_pb2, job_pb2

REQUEST_ID_PREFIX = "raftsched.schedule/"
DUE_OFFSET_MS = 1 << 53
# No protobuf message begins with this byte, whose wire type does not exist.
_MARKER = b"\x27"


def check_change(change: OutgoingSchedule) -> None:
    """Raises InvalidField for a setting, cron expression, time zone, interval or end that the cluster would refuse.

    The cluster checks the rest, such as calendars, and a relative `start` or `end`.
    """
    if change.spec is None:
        return
    check_payload(change.spec)
    try:
        _check_timing(change.request.jobs[0])
    except node_errors.InvalidField as error:
        raise InvalidField(error.message, field="cron" if error.field == "expression" else error.field) from None


def _check_timing(job: job_pb2.Job) -> None:
    series = recurrence(job)
    has_both = series.HasField("start") and series.HasField("end")
    if has_both and series.end.ToMilliseconds() <= series.start.ToMilliseconds():
        raise InvalidField("not later than the start", field="end")
    if job.HasField("interval"):
        validate.duration_ms(job.interval.every, "every", low_ms=INTERVAL_MIN_MS, high_ms=INTERVAL_MAX_MS)
    elif every_ms(job.cron.expression) is None:
        for expression in (job.cron.expression, *job.cron.more_expressions, *job.cron.exclude):
            parse_cron(resolve_expression(expression, job.name))
        # The SDK does not depend on tzdata, and the system's database may lack names that the cluster accepts.
        if job.cron.time_zone and find_spec("tzdata"):
            zone(job.cron.time_zone)


def schedule_row(change: OutgoingSchedule, request_id: str | None = None) -> dict[str, Any]:
    """Returns the column values of the change's row. `request_id` overrides the change's own. Raises InvalidField."""
    check_change(change)
    request = apply_pb2.ApplyRequest(remember_request=True)
    request.MergeFrom(change.request)
    request.request_id = checked_request_id(request_id or request.request_id or None)
    schedule = hashlib.sha256(f"{request.namespace or 'default'}/{change.job_name}".encode()).hexdigest()[:32]
    return {
        "request_id": f"{REQUEST_ID_PREFIX}{schedule}/{uuid.uuid4().hex}",
        "handler": change.handler,
        "job": _MARKER + request.SerializeToString(),
        "written_ms": now_ms(),
        "due_ms": DUE_OFFSET_MS,
    }


def is_schedule(row: Claimed) -> bool:
    return row.job.startswith(_MARKER)


def schedule_key(row: Claimed | SetAside) -> ScopedKey:
    """Returns the value that only the changes of one schedule share. Its empty namespace is that of no job key."""
    return "", row.handler, row.request_id.rpartition("/")[0]


def request_of(row: Claimed) -> apply_pb2.ApplyRequest:
    """Raises InvalidField for a damaged row."""
    try:
        return apply_pb2.ApplyRequest.FromString(row.job.removeprefix(_MARKER))
    except DecodeError:
        raise InvalidField("these bytes are not the change of a schedule", field="job") from None
