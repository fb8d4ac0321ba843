"""Defines the outbox rows that hold a change of a task's named schedule instead of a job.

    request_id: REQUEST_ID_PREFIX, a hash of the schedule's namespace and job name, "/", a random id, REQUEST_ID_SUFFIX
    job: _MARKER twice, a ChangeSchedulesRequest with one change

Rows that earlier releases wrote have no suffix, and their `job` is one _MARKER and an ApplyRequest. Such a row is sent
as it is.

`due_ms` is stored with an offset, which differs between the two forms. SQL recognizes the rows by their request ids.

A row counts as claimed from the start, so a relay that sends a later row of the same schedule deletes it as replaced.
"""

import hashlib
import uuid
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from google.protobuf.message import DecodeError

from raftsched.client.errors import InvalidField
from raftsched.client.messages.fields import EPOCH, checked_request_id
from raftsched.client.tasks.named_schedules import OutgoingSchedule
from raftsched.client.transport import stand_in
from raftsched.inputs.timing import first_run_ms
from raftsched.model import errors as node_errors
from raftsched.outbox.table import Claimed, check_job, now_ms, row_request_id
from raftsched.v1 import apply_pb2, job_pb2

REQUEST_ID_PREFIX = "raftsched.schedule/"
REQUEST_ID_SUFFIX = ".7"
DUE_OFFSET_MS = 1 << 54
# The offset of the rows that have no suffix.
EARLIER_DUE_OFFSET_MS = 1 << 53
# No protobuf message begins with this byte, whose wire type does not exist.
_MARKER = b"\x27"

# What a mark says of its text: it is the hash of a changed schedule, a removed prefix, or a prefix of either.
_SCHEDULE, _REMOVED_PREFIX, _ENCLOSING = range(3)
Mark = tuple[int, str]


class Scope(NamedTuple):
    """The schedules that a row changes. Two rows share a schedule if the `probes` of one has a mark of the other."""

    marks: Sequence[Mark]
    probes: Sequence[Mark]
    # For a save or a removal: the mark that is among the probes of the rows which it makes obsolete.
    replaces: Mark | None


def check_change(change: OutgoingSchedule) -> None:
    """Raises InvalidField for anything that the cluster would refuse, except for what depends on its state.

    Sets a save's `next_run_time`.
    """
    if change.change.HasField("save"):
        job = job_pb2.Job()
        job.CopyFrom(change.change.save)
        if job.HasField("run_at"):
            job.ClearField("catch_up")
        check_job(job)
        first_run = _first_run(job)
        change.next_run_time = None if change.change.paused else first_run


def _first_run(job: job_pb2.Job) -> datetime | None:
    time_ms = ((stand_in.current and stand_in.current.now_ms) or now_ms)()
    try:
        first_ms = first_run_ms(job, time_ms)
    except node_errors.InvalidField as error:
        field = error.field.removeprefix("cron.").removeprefix("interval.")
        raise InvalidField(error.message, field="cron" if field == "expression" else field) from None
    return None if first_ms is None or first_ms < time_ms else EPOCH + timedelta(milliseconds=first_ms)


def schedule_rows(changes: Sequence[OutgoingSchedule], request_id: str | None) -> list[dict[str, Any]]:
    """Returns the column values of each change's row. `request_id` overrides their own. Raises InvalidField."""
    return [
        _row(one, row_request_id(request_id, at, len(changes)) if request_id else one.request_id)
        for at, one in enumerate(changes)
    ]


def _row(change: OutgoingSchedule, request_id: str | None) -> dict[str, Any]:
    check_change(change)
    namespace = change.origin.namespace or "default"
    request = job_pb2.ChangeSchedulesRequest(
        namespace=namespace, changes=[change.change], request_id=checked_request_id(request_id)
    )
    schedule = hashlib.sha256(f"{namespace}/{change.job_name}".encode()).hexdigest()[:32]
    return {
        "request_id": f"{REQUEST_ID_PREFIX}{schedule}/{uuid.uuid4().hex}{REQUEST_ID_SUFFIX}",
        "handler": change.change.handler,
        "job": 2 * _MARKER + request.SerializeToString(),
        "written_ms": now_ms(),
        "due_ms": DUE_OFFSET_MS,
        "first_claimed_ms": now_ms(),
    }


def is_schedule(row: Claimed) -> bool:
    return row.job.startswith(_MARKER)


def request_of(row: Claimed) -> job_pb2.ChangeSchedulesRequest | apply_pb2.ApplyRequest:
    """Returns the row's request as of now. Raises InvalidField for a damaged row."""
    try:
        if not row.job.startswith(2 * _MARKER):
            return apply_pb2.ApplyRequest.FromString(row.job.removeprefix(_MARKER))
        request = job_pb2.ChangeSchedulesRequest.FromString(row.job.removeprefix(2 * _MARKER))
        (change,) = request.changes
    except (DecodeError, ValueError):
        raise InvalidField("these bytes are not the change of a schedule", field="job") from None
    is_resume = not (change.WhichOneof("action") or change.paused)
    has_start = change.save.cron.HasField("start") or change.save.interval.HasField("start")
    if is_resume or has_start or change.save.HasField("run_at"):
        change.age.FromMilliseconds(max(0, now_ms() - row.written_ms))
    return request


def scope_of(row: Claimed) -> Scope:
    own = _SCHEDULE, row.request_id.rpartition("/")[0]
    try:
        request = request_of(row)
    except InvalidField:
        return Scope([own], [own], None)
    if isinstance(request, apply_pb2.ApplyRequest):
        # A removal lacks the name, but its order relative to a removal by prefix does not matter.
        name, action = request.jobs[0].name if request.jobs else "", "save"
    else:
        (change,) = request.changes
        name, action = f"{change.handler}@{change.name}", change.WhichOneof("action") or ""
    prefixes = [f"{request.namespace or 'default'} {name[:end]}" for end, one in enumerate(name, 1) if one == "/"]
    probe = own
    if action == "remove_all" and prefixes:
        own, probe = (_REMOVED_PREFIX, prefixes[-1]), (_ENCLOSING, prefixes[-1])
    marks = [own, *((_ENCLOSING, one) for one in prefixes)]
    return Scope(marks, [probe, *((_REMOVED_PREFIX, one) for one in prefixes)], own if action else None)
