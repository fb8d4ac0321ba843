"""Formats the arguments of a call, or the settings that it changes, as the `changes` of an audit record.

Each AuditChange has a field path and its values before and after, as text. Long values are truncated, and payloads
appear only as their size.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.api.jobs.messages import comparable_message
from raftsched.common.descriptors import is_list
from raftsched.internal.v1 import command_pb2
from raftsched.model.durations import format_duration
from raftsched.state.queries.jobs import WholeJob
from raftsched.v1.audit_pb2 import AuditChange, AuditRecord

TEXT_MAX_LENGTH = 500
_LISTED_ITEMS = 100
# Matches the field path of a job's payload or of a workflow step's payload.
PAYLOAD_FIELD = re.compile(r"(?:nodes\.(?P<step>.+)\.)?payload")
_SIZE = re.compile(r"([0-9,]+ bytes)?")


def arguments(**given: object) -> list[AuditChange]:
    """Returns one AuditChange for each argument that is not empty."""
    return [AuditChange(field=field, after=_text(value)) for field, value in given.items() if value]


def fields_of(message: Message, *without: str) -> list[AuditChange]:
    """Returns one AuditChange for each field that is set, except for the paths in `without`."""
    return [AuditChange(field=path, after=_text(value)) for path, value in _leaves(message) if path not in without]


def differences(before: Message, after: Message, *without: str) -> list[AuditChange]:
    """Returns one AuditChange for each field that differs, by a path such as "retry.max_attempts"."""
    old, new = dict(_leaves(before)), dict(_leaves(after))
    return [
        AuditChange(field=path, before=_text(old.get(path, "")), after=_text(new.get(path, "")))
        for path in sorted(old.keys() | new.keys())
        if path not in without and old.get(path) != new.get(path)
    ]


def job_differences(stored: WholeJob, update: command_pb2.UpdateJob) -> list[AuditChange]:
    """Returns the settings that an update changes, compared with `stored`.

    The update carries the etag of `stored`, and is rejected if the job has changed since. So the "before" values in a
    stored audit record are never stale.
    """
    if not update.HasField("settings"):
        return []
    (new,) = update.settings.jobs
    row = replace(stored.row, labels=dict(new.labels), name=new.name if update.changes_name else stored.row.name)
    schedule = stored.schedule
    if update.changes_schedule:
        row = replace(row, scheduled_for_ms=new.due_ms)
        schedule = next((command_pb2.Schedule.FromString(one.schedule) for one in update.settings.schedules), None)
    profile = update.settings.profiles[0]
    payload = new.payload if update.changes_payload else stored.payload
    updated = replace(stored, row=row, serialized_profile=profile, schedule=schedule, payload=payload)
    return differences(comparable_message(stored), comparable_message(updated))


def size_text(size_bytes: int) -> str:
    """Formats a payload size for an audit record. Returns "" for an empty payload."""
    return f"{size_bytes:,} bytes" if size_bytes else ""


def without_payloads(record: AuditRecord) -> AuditRecord:
    """Replaces payload contents in a record by "(hidden)". Payload sizes are kept.

    Rows that earlier releases wrote need this, because they have the contents, not the size, of payloads that `apply`
    changed. A new record of `apply` needs it if the sizes of a changed payload could not be determined.
    """
    for change in record.changes:
        if PAYLOAD_FIELD.fullmatch(change.field) and not all(map(_SIZE.fullmatch, (change.before, change.after))):
            change.before, change.after = change.before and "(hidden)", change.after and "(hidden)"
    return record


def _leaves(message: Message, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for field, value in message.ListFields():
        path = prefix + field.name
        if isinstance(value, Mapping):
            yield from ((f"{path}.{key}", value[key]) for key in sorted(value))
        elif is_list(field):
            yield path, [_named(field, item) for item in value]
        elif isinstance(value, Message) and not isinstance(value, Timestamp | Duration):
            yield from _leaves(value, f"{path}.")
        else:
            yield path, _named(field, value)


def _named(field: FieldDescriptor, value: Any) -> Any:
    """Returns an enum value's name without its type prefix. Returns any other value unchanged."""
    if field.enum_type is None or value not in field.enum_type.values_by_number:
        return value
    prefix = field.enum_type.values[0].name.removesuffix("UNSPECIFIED")
    return field.enum_type.values_by_number[value].name.removeprefix(prefix)


def _text(value: object) -> str:
    match value:
        case bytes():
            text = size_text(len(value))
        case bool():
            text = str(value).lower()
        case Timestamp():
            text = value.ToJsonString()
        case Duration():
            text = format_duration(value.ToMilliseconds())
        case Message():
            text = " ".join(f"{path}={_text(item)}" for path, item in _leaves(value))
        case list() | tuple():
            text = ", ".join(map(_text, value[:_LISTED_ITEMS])) + ("…" if len(value) > _LISTED_ITEMS else "")
        case _:
            text = str(value)
    return text if len(text) <= TEXT_MAX_LENGTH else text[: TEXT_MAX_LENGTH - 1] + "…"
