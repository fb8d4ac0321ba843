"""Builds the request of `Client.update`, whose field mask names exactly the given settings."""

import dataclasses
from collections.abc import Mapping
from typing import Any, Final

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.convert import job_message
from raftsched.client.messages.convert_schedules import zoned_interval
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


async def send_update(client: ClientPart, request: job_pb2.UpdateJobRequest) -> job_pb2.Job:
    """Sends an update, and returns the updated job."""
    response = await ClientRpc(client).mutate(lambda stubs: stubs.jobs.UpdateJob, request)
    return response.job
