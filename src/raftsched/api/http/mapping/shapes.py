"""Defines the shape of each protobuf message in REST: which JSON keys it has, and which fields they map to.

Reading, writing, error locations and the OpenAPI document are all derived from these shapes.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any

from raftsched.api.http.mapping.scalars import Field
from raftsched.api.http.problems import Place
from raftsched.common.descriptors import is_list

# The JSON keys that differ from their field's name. An entry is "Message.field", or "field" for all messages.
RENAMED = {
    "Job.id": "job_id",
    "Execution.id": "execution_id",
    "GetJournalResponse.entries": "items",
    "state": "status",
    "states": "statuses",
    "next_run_time": "next_run_at",
    "page_size": "limit",
    "page_token": "cursor",
    "next_page_token": "next_cursor",
}
# Additional keys for nested fields that most callers need.
_SHORTCUTS = {
    "Job": {
        "cron_expr": "cron.expression",
        "time_zone": "cron.time_zone",
        "depends_on": "dependencies.job_ids",
        "max_attempts": "retry.max_attempts",
    },
    "DeadLetter": {
        "job_id": "execution.job_id",
        "execution_id": "execution.id",
        "last_error": "execution.error",
        "attempts": "execution.attempt",
    },
}
# These fields have no JSON key, because they are derived from the rest of the request.
_HIDDEN = {"UpdateJobRequest.update_mask", "TriggerJobRequest.derived_content_type"}

# The JSON key `type` of a job, by the field that contains its schedule.
JOB_TYPES = {
    None: "one_off",
    "run_at": "one_off",
    "delay": "one_off",
    "dependencies": "one_off",
    "cron": "recurring",
    "interval": "recurring",
}
# A bytes field has a key for each of its forms: JSON, base64 and text.
BYTES_SUFFIXES = ("", "_base64", "_text")


@dataclass(frozen=True, slots=True)
class Shape:
    """The JSON keys of one message.

    `members` maps each key to its path of fields. A `flattened` field has no key; instead, the keys of its message
    appear directly in this object.
    """

    members: Mapping[str, tuple[Field, ...]]
    flattened: tuple[Field, ...]


@cache
def shape_of(message_type: Any) -> Shape:
    fields = [field for field in message_type.fields if _short_name(field) not in _HIDDEN]
    members: dict[str, tuple[Field, ...]] = {}
    for field in fields:
        if not _is_flattened(field):
            members |= {key_of(field) + suffix: (field,) for suffix in (BYTES_SUFFIXES if is_bytes(field) else ("",))}
    for key, path in _SHORTCUTS.get(message_type.name, {}).items():
        members[key] = fields_along(message_type, path)
    return Shape(members, tuple(filter(_is_flattened, fields)))


@cache
def keys_of(message_type: Any) -> Mapping[str, tuple[Field, ...]]:
    """Maps every key of the object to its path of fields, including the keys of flattened messages."""
    shape = shape_of(message_type)
    inner = {key: (field, *path) for field in shape.flattened for key, path in keys_of(field.message_type).items()}
    return {**inner, **shape.members}


def key_of(field: Field) -> str:
    if field.number == 1 and is_list(field) and re.fullmatch(r"List\w+Response", field.containing_type.name):
        return "items"
    return RENAMED.get(_short_name(field)) or RENAMED.get(field.name) or str(field.name)


def fields_along(message_type: Any, path: str) -> tuple[Field, ...]:
    """Returns the field descriptors along a path such as "job.id"."""
    name, _, rest = path.partition(".")
    field = message_type.fields_by_name[name]
    return (field, *fields_along(field.message_type, rest)) if rest else (field,)


def is_bytes(field: Field) -> bool:
    return bool(field.type == field.TYPE_BYTES and not is_list(field))


@cache
def map_value(field: Field) -> Field | None:
    """Returns the descriptor of a map field's values, or None if `field` is not a map."""
    is_map = field.message_type and field.message_type.GetOptions().map_entry
    return field.message_type.fields_by_name["value"] if is_map else None


def place_of(message_type: Any, path: str, document: Any) -> Place:
    """Translates a field path in a gRPC error, such as "jobs[2].cron.expression", to its location in the
    caller's JSON.
    """
    step = re.fullmatch(r"(\w+)(?:\[(.*?)\])?(?:\.(.*))?", path)
    field = message_type.fields_by_name.get(step[1]) if step and message_type else None
    if step is None or field is None:
        return (path,) if path else ()
    subscript, rest = step[2], step[3] or ""
    if _is_flattened(field):
        return place_of(field.message_type, rest, document)
    given = {key: value for key, value in document.items() if value is not None} if isinstance(document, dict) else {}
    for key, target in _SHORTCUTS.get(message_type.name, {}).items():
        if key in given and (path.startswith(target) or (not rest and target.startswith(path) and path not in given)):
            return (key, *re.findall(r"\[([0-9]+)\]", path))
    key = next((key_of(field) + end for end in BYTES_SUFFIXES if key_of(field) + end in given), key_of(field))
    inner = given.get(key)
    if subscript is None:
        return (key, *place_of(field.message_type, rest, inner))
    item = inner[int(subscript)] if isinstance(inner, list) and subscript in map(str, range(len(inner))) else None
    return (key, subscript.strip("'\""), *place_of(field.message_type, rest, item))


def _short_name(field: Field) -> str:
    return f"{field.containing_type.name}.{field.name}"


def _is_flattened(field: Field) -> bool:
    """Whether the field's keys appear directly in its parent's object.

    This applies to read options, the filter of a list, and a call's main resource, such as the job in PauseJobResponse.
    """
    if not field.message_type or is_list(field):
        return False
    owner, kind = field.containing_type.name, field.message_type.name
    if kind == "ReadOptions" or (field.name == "filter" and owner.startswith(("List", "Watch"))):
        return True
    resource = kind.removesuffix("Status").removesuffix("Definition")
    return bool(field.number == 1 and owner.endswith((f"{resource}Request", f"{resource}Response")))
