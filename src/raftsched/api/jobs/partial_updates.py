"""Expands an UpdateJob mask with nested paths, such as "cron.expression", to a mask of top-level fields.

The subfields that the mask does not name are copied from the stored job. `update.py` then needs to handle only whole
fields.
"""

from typing import Literal

from google.protobuf.field_mask_pb2 import FieldMask

from raftsched.model import cron_input
from raftsched.model.errors import InvalidField
from raftsched.model.recurrence import days_of_interval
from raftsched.v1 import job_pb2

_SERIES = ("cron", "interval")
_BOUNDS: set[Literal["start", "end"]] = {"start", "end"}
PARTS = {
    "cron": job_pb2.Cron.DESCRIPTOR.fields_by_name,
    "interval": job_pb2.Interval.DESCRIPTOR.fields_by_name,
    "retry": job_pb2.RetryPolicy.DESCRIPTOR.fields_by_name,
    "retention": job_pb2.Retention.DESCRIPTOR.fields_by_name,
}


def with_whole_fields(
    stored: job_pb2.Job, request: job_pb2.UpdateJobRequest, tick_ms: int, now_ms: int
) -> job_pb2.UpdateJobRequest:
    """Returns an equivalent update whose mask has only top-level fields. Raises InvalidField.

    `tick_ms` is the stored job's next tick.
    """
    whole = job_pb2.UpdateJobRequest(job=request.job)
    named: dict[str, set[str]] = {}
    for path in request.update_mask.paths:
        field, _, part = path.partition(".")
        if not part or field not in PARTS:
            whole.update_mask.paths.append(path)
        elif part in PARTS[field]:
            named.setdefault(field, set()).add(part)
        else:
            raise InvalidField(
                f"{field} has no part {part[:64]}; it has {', '.join(PARTS[field])}", field="update_mask"
            )
    if named.keys() >= set(_SERIES):
        raise InvalidField("cron and interval exclude each other", field="update_mask")
    for field, parts in named.items():
        if field in request.update_mask.paths:
            continue
        given = getattr(request.job, field)
        if field in _SERIES:
            whole.update_mask.paths.append(_merge_series(whole.job, stored, given, parts, tick_ms, now_ms))
            continue
        whole.update_mask.paths.append(field)
        merged = getattr(whole.job, field)
        merged.CopyFrom(getattr(stored, field))
        if "backoff" in parts and given.backoff in (job_pb2.BACKOFF_FIXED, job_pb2.BACKOFF_LINEAR):
            # The update selects fixed or linear backoff. The stored retry policy's multiplier applies only to
            # exponential backoff, so it must not be carried over.
            merged.ClearField("multiplier")
        FieldMask(paths=parts).MergeMessage(given, merged, True, True)
    return whole


def _merge_series(
    job: job_pb2.Job,
    stored: job_pb2.Job,
    given: job_pb2.Cron | job_pb2.Interval,
    parts: set[str],
    tick_ms: int,
    now_ms: int,
) -> str:
    """Sets the job's schedule to the stored schedule with the subfields `parts` taken from `given`.

    Returns "cron" or "interval", since the update may change the kind of schedule.
    """
    before = stored.WhichOneof("schedule")
    # An `@every` with a time zone stays a cron schedule.
    is_zoned = getattr(given, "time_zone", "") if "time_zone" in parts else days_of_interval(stored.cron.expression)
    every_ms = None if is_zoned else _every_ms(given, parts)
    kind = "interval" if every_ms is not None or "every" in parts else "cron" if "expression" in parts else before
    if kind not in _SERIES:
        raise InvalidField("the job has no cron or interval schedule; give it one too", field=f"job.{min(parts)}")
    if kind == "interval" and (of_cron := parts - _BOUNDS - {"expression", "every"}):
        for part in sorted(of_cron):
            if getattr(given, part):
                raise InvalidField(
                    "an interval has no such setting; it needs a cron schedule", field=f"job.cron.{part}"
                )
    job.ClearField("schedule")
    merged = getattr(job, kind)
    merged.SetInParent()
    if before == kind:
        merged.CopyFrom(getattr(stored, kind))
    for bound in _BOUNDS:
        source = given if bound in parts else stored.cron if before == "cron" else stored.interval
        merged.ClearField(bound)
        if source.HasField(bound):
            getattr(merged, bound).CopyFrom(getattr(source, bound))
    if every_ms is not None:
        merged.every.FromMilliseconds(every_ms)
    elif type(given) is type(merged):
        FieldMask(paths=parts - _BOUNDS).MergeMessage(given, merged, True, True)
    if before == "interval" and not merged.HasField("start"):
        _keep_start(merged, stored.interval, tick_ms, now_ms, is_unset="start" in parts)
    return kind


def _every_ms(given: job_pb2.Cron | job_pb2.Interval, parts: set[str]) -> int | None:
    """Returns the interval in milliseconds if the update sets an expression such as "@every 90s", and
    otherwise None.
    """
    if not isinstance(given, job_pb2.Cron) or "expression" not in parts:
        return None
    try:
        return cron_input.every_ms(given.expression)
    except InvalidField as error:
        error.field = "job.cron.expression"
        raise


def _keep_start(
    merged: job_pb2.Cron | job_pb2.Interval, before: job_pb2.Interval, tick_ms: int, now_ms: int, *, is_unset: bool
) -> None:
    """Sets `merged.start` so that an update of the stored interval `before` does not move the job's ticks by accident.

    An interval's start is not stored, so the job's next tick `tick_ms` becomes the start. That happens if the
    interval's length is unchanged, or if the job is still waiting for a later start. `is_unset` says that the update
    clears the start; a job that was waiting for a later start then begins as if it had been created now.
    """
    every_ms = before.every.ToMilliseconds()
    is_to_come = tick_ms > now_ms + every_ms
    keeps_length = isinstance(merged, job_pb2.Interval) and merged.every == before.every
    if is_unset and is_to_come:
        if keeps_length:
            merged.start.FromMilliseconds(now_ms + every_ms)
    elif merged != before and (is_to_come or keeps_length):
        merged.start.FromMilliseconds(tick_ms)
