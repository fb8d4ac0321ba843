"""Builds the request of `Client.update`, whose field mask names exactly the given settings.

For nodes of 0.1.0, which cannot update part of a field, the module falls back to a read-modify-write.
"""

import dataclasses
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final

from google.protobuf.field_mask_pb2 import FieldMask

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import EtagMismatch, IdempotencyConflict, InvalidField, NodeTooOld
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.convert import job_message
from raftsched.client.messages.convert_schedules import recurrence, zoned_interval
from raftsched.client.transport import blocking
from raftsched.client.transport.delays import rest_of_timeout, stored_job, with_times
from raftsched.client.types.values import JobSpec, Retention, RetryPolicy
from raftsched.v1 import job_pb2

_KINDS = ("run_at", "delay", "cron", "every")
_BOUNDS: Final = ("start", "end")
_PATHS = {
    "delay": "run_at",
    "every": "interval.every",
    "cron": "cron.expression",
    "more_crons": "cron.more_expressions",
    **{name: f"cron.{name}" for name in ("time_zone", "exclude", "gap", "fold", "calendars", *_BOUNDS)},
    "depends_on": "dependencies",
    "rule": "dependencies",
}
_GROUPS = {"retry": RetryPolicy, "retention": Retention}
# The maximum number of read-modify-write attempts while other callers keep changing the job.
ROUNDS = 10
# An etag that matches no job.
_NO_ETAG = "none"


def job_changes(changes: Mapping[str, Any]) -> tuple[job_pb2.Job, list[str]]:
    """Returns a Job message with the new values, and the paths of its update mask. Raises InvalidField."""
    _check_names(changes, JobSpec, "")
    if changes.get("every") is not None and changes.get("time_zone"):
        changes = {name: one for name, one in changes.items() if name != "every"} | {
            "cron": zoned_interval(changes["every"])
        }
    kind = next((name for name in _KINDS if changes.get(name) is not None), None)
    given: dict[str, Any] = {"handler": "", **changes}
    paths = []
    for name, value in changes.items():
        path = _PATHS.get(name, name)
        if name in _KINDS and kind is None:
            raise InvalidField("cannot be unset; give another schedule instead", field=name)
        if name in _GROUPS and isinstance(value, Mapping):
            _check_names(value, _GROUPS[name], f"{name}.")
            given[name] = _GROUPS[name](**value)
            paths += [f"{name}.{part}" for part in value]
        elif name in _BOUNDS and kind == "every":
            paths.append(f"interval.{name}")
        elif kind is None or not _belongs_to_another_schedule(name, kind):
            paths.append(path)
    if kind is None and any(path.startswith("cron.") for path in paths):
        given["cron"] = ""
    job = job_message(JobSpec(**given), "", needs_schedule=False)
    if "payload" in changes and job.content_type and "content_type" not in changes:
        paths.append("content_type")
    return job, paths


def _belongs_to_another_schedule(name: str, kind: str) -> bool:
    """Whether the setting belongs to a schedule kind other than `kind`, such as `time_zone` with `every`.

    Such a setting stays out of the update mask. The caller may pass it with an empty value; `job_message` rejects any
    other value.
    """
    if name in (*_KINDS, "depends_on", "rule"):
        return name != kind
    return name in _PATHS and kind != "cron"


def _check_names(values: Mapping[str, Any], kind: Any, prefix: str) -> None:
    known = {field.name for field in dataclasses.fields(kind)}
    for name in values:
        if name not in known:
            raise InvalidField(f"{name} is not a field of {kind.__name__}", field=f"{prefix}{name}")


async def update_on_any_release(client: ClientPart, request: job_pb2.UpdateJobRequest) -> job_pb2.Job:
    """Sends an update, and returns the updated job.

    Nodes of 0.1.0 accept only whole fields, such as `retry` but not `retry.max_attempts`. The client then merges the
    parts into the stored job itself, guarded by the job's etag.
    """
    began_s = blocking.now_s()
    try:
        return await _send(client, request)
    except NodeTooOld:
        if request.HasField("job_name"):
            raise
        request = with_times(request, datetime.now(UTC))
    except IdempotencyConflict:
        # An earlier call with this request_id may have made the same update by read-modify-write, and so with a
        # different request. The conflict is ignored if the job already has the requested settings.
        async with rest_of_timeout(client, began_s, request.request_id):
            has_parts = any("." in path for path in request.update_mask.paths)
            if has_parts and request.job.id and (job := await _job_if_already_updated(client, request)):
                return job
        raise
    except InvalidField as refusal:
        if not request.job.id or refusal.field != "update_mask" or "name the whole field" not in refusal.message:
            raise
    async with rest_of_timeout(client, began_s, request.request_id):
        return await _update_whole_fields(client, request)


async def _update_whole_fields(client: ClientPart, request: job_pb2.UpdateJobRequest) -> job_pb2.Job:
    for _ in range(ROUNDS):
        try:
            return await _send(client, _merged(await stored_job(client, request.job.id), request))
        except IdempotencyConflict:
            # An earlier call with this request_id may have made the same update. Its request carried the job's etag of
            # that time, so the node sees a different request now.
            if job := await _job_if_already_updated(client, request):
                return job
            raise
        except EtagMismatch:
            if request.etag:
                raise
    raise EtagMismatch("Others keep changing the job; try again.")


async def _job_if_already_updated(client: ClientPart, request: job_pb2.UpdateJobRequest) -> job_pb2.Job | None:
    """Returns the job if it already has the requested settings, and otherwise None. It changes nothing.

    The node must do the comparison, because it normalizes cron expressions. The node checks an update's etag only if
    the update would change something. So the client sends the update with an etag that cannot match: success means that
    nothing differs, and EtagMismatch that something does.
    """
    probe = _merged(await stored_job(client, request.job.id), request)
    probe.etag = _NO_ETAG
    probe.ClearField("request_id")
    try:
        return await _send(client, probe)
    except EtagMismatch:
        return None


async def _send(client: ClientPart, request: job_pb2.UpdateJobRequest) -> job_pb2.Job:
    response = await ClientRpc(client).mutate(lambda stubs: stubs.jobs.UpdateJob, request)
    return response.job


def _merged(stored: job_pb2.Job, request: job_pb2.UpdateJobRequest) -> job_pb2.UpdateJobRequest:
    """Returns an equivalent request that names whole fields, with their other parts taken from `stored`."""
    whole = job_pb2.UpdateJobRequest(job=request.job, etag=request.etag or stored.etag, request_id=request.request_id)
    paths = request.update_mask.paths
    for field in dict.fromkeys(path.partition(".")[0] for path in paths):
        parts = {path.partition(".")[2] for path in paths if path.startswith(f"{field}.")}
        if parts and field in _GROUPS:
            given, merged = getattr(request.job, field), getattr(whole.job, field)
            merged.CopyFrom(getattr(stored, field))
            if "backoff" in parts and given.backoff in (job_pb2.BACKOFF_FIXED, job_pb2.BACKOFF_LINEAR):
                merged.ClearField("multiplier")
            FieldMask(paths=parts).MergeMessage(given, merged, True, True)
        elif parts:
            _merge_schedule(whole.job, stored, recurrence(request.job), parts)
        whole.update_mask.paths.append(str(whole.job.WhichOneof("schedule")) if field == "cron" else field)
    return whole


def _merge_schedule(job: job_pb2.Job, stored: job_pb2.Job, given: Any, parts: set[str]) -> None:
    """Sets the job's cron or interval schedule to the stored one, with `parts` taken from `given`.

    A new expression that starts with "@every" is left as it is, and inherits nothing from the stored schedule.
    """
    if job.cron.expression.lstrip().lower().startswith("@every"):
        return
    if stored.HasField("interval") and parts <= set(_BOUNDS):
        job.interval.CopyFrom(stored.interval)
    before, merged = recurrence(stored), recurrence(job)
    if isinstance(before, job_pb2.Cron) and isinstance(merged, job_pb2.Cron):
        merged.CopyFrom(before)
        FieldMask(paths=parts).MergeMessage(given, merged, True, True)
    for bound in _BOUNDS:
        source = given if bound in parts else before
        merged.ClearField(bound)
        if source.HasField(bound):
            getattr(merged, bound).CopyFrom(getattr(source, bound))
    keeps_phase = job.HasField("interval") and job.interval.every == stored.interval.every and "start" not in parts
    if keeps_phase and merged != before and stored.HasField("next_run_time"):
        merged.start.CopyFrom(stored.next_run_time)
