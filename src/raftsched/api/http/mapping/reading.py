"""Fills a protobuf request message from JSON.

Invalid input raises `Problem`, which becomes an HTTP error response that points to the first invalid value.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from raftsched.api.http.mapping import json_text
from raftsched.api.http.mapping.scalars import BASE64, TEXT, Field, Scalar, scalar_of
from raftsched.api.http.mapping.shapes import JOB_TYPES, is_bytes, keys_of, map_value, shape_of
from raftsched.api.http.problems import Place, invalid
from raftsched.common.descriptors import is_list
from raftsched.model import content_types
from raftsched.model.spelling import similar_keys
from raftsched.v1 import execution_pb2, job_pb2

# The services have lower limits on their lists, but see a request only after it is built. This bound keeps a small body
# with a million empty objects from allocating a million messages first.
MAX_OBJECTS_IN_LIST = 100_000

# In protobuf, zero means unset and selects the default. But a caller who writes 0 here may mean "no retries" or "no
# growth", so it is refused.
_REFUSED_ZEROS = {
    "raftsched.v1.RetryPolicy.max_attempts": "must be at least 1, which means no retries; omit it for the default",
    "raftsched.v1.RetryPolicy.multiplier": "must be at least 1, which means no growth; omit it for the default",
}
# The default encoding of a signal's value, by the key that has the value.
_SIGNAL_ENCODINGS = {
    "value": execution_pb2.RESULT_ENCODING_JSON,
    "value_text": execution_pb2.RESULT_ENCODING_TEXT,
    "value_base64": execution_pb2.RESULT_ENCODING_BYTES,
}


def read_into(message: Any, document: Any, place: Place = ()) -> None:
    """Sets the fields that the document contains.

    A null leaves its field unset. `place` locates the document for errors.
    """
    if not isinstance(document, dict):
        raise invalid(place, "must be an object" if place else "The body must be a JSON object.")
    message_type = message.DESCRIPTOR
    known, shape = keys_of(message_type), shape_of(message_type)
    is_job = message_type.name == "Job"
    if message_type.name == "CreateJobRequest":
        document = _now_without_upstreams(document)
    elif message_type.name == "BatchCreateJobsRequest" and isinstance(document.get("jobs"), list):
        document = document | {"jobs": [_now_without_upstreams(job) for job in document["jobs"]]}
    inner: dict[str, dict[str, Any]] = {}
    for key, value in document.items():
        if key in shape.members:
            if value is not None:
                set_path(message, shape.members[key], value, (*place, key))
                # `set_path` has accepted the value, so for these fields it is a number or the text of one.
                if (advice := _REFUSED_ZEROS.get(shape.members[key][-1].full_name)) and float(value) == 0:
                    raise invalid((*place, key), advice)
        elif key in known:
            inner.setdefault(known[key][0].name, {})[key] = value
        elif key == "type" and "cron_expr" in known:
            if not is_job:
                inner.setdefault("job", {})[key] = value
        else:
            raise invalid((*place, key), unknown_key(key, known))
    for name, part in inner.items():
        getattr(message, name).SetInParent()
        read_into(getattr(message, name), part, place)
    if is_job:
        _check_type(message, document.get("type"), (*place, "type"))
        derived = _derived_content_type(message, document, place)
        message.content_type = message.content_type or derived
    elif message_type.name == "TriggerJobRequest" and (derived := _derived_content_type(message, document, place)):
        message.derived_content_type = derived
    elif message_type.name == "SignalJobRequest" and not message.encoding:
        message.encoding = next((one for key, one in _SIGNAL_ENCODINGS.items() if document.get(key) is not None), 0)


def set_path(message: Any, path: tuple[Field, ...], value: Any, place: Place) -> None:
    """Sets the field that `path`, a chain of nested fields, leads to.

    Some fields have two JSON keys, such as `cron_expr` and `cron.expression`. A request may use both, but only with the
    same value.
    """
    if value == [] and is_list(path[-1]):
        return
    field, *deeper = path
    if field.containing_oneof and (other_field := message.WhichOneof(field.containing_oneof.name)) not in (
        None,
        field.name,
    ):
        raise invalid(place, f"cannot be combined with {other_field}; give only one of them")
    if deeper:
        set_path(getattr(message, field.name), tuple(deeper), value, place)
    elif map_value(field):
        _set_map(getattr(message, field.name), field, value, place)
    elif is_list(field):
        _set_list(getattr(message, field.name), field, value, place)
    elif (scalar := scalar_of(field)) is None:
        getattr(message, field.name).SetInParent()
        read_into(getattr(message, field.name), value, place)
    elif field.message_type:
        getattr(message, field.name).CopyFrom(_read(scalar, value, place))
    else:
        wanted = _bytes(value, place) if is_bytes(field) else _read(scalar, value, place)
        _check_same(getattr(message, field.name), wanted, place)
        setattr(message, field.name, wanted)


def unknown_key(key: str, known: Iterable[str]) -> str:
    if similar := similar_keys(key, known):
        return f"is not known; did you mean {similar[0]}?"
    return f"is not known; the choices are {', '.join(known) or 'none'}"


def _set_map(target: Any, field: Field, value: Any, place: Place) -> None:
    if not isinstance(value, dict):
        raise invalid(place, "must be an object")
    scalar = scalar_of(map_value(field))
    assert scalar is not None, "the maps of requests hold single values"
    for key, item in value.items():
        target[_read(TEXT, key, place)] = _read(scalar, item, (*place, key))


def _set_list(target: Any, field: Field, value: Any, place: Place) -> None:
    if not isinstance(value, list):
        raise invalid(place, "must be an array")
    if scalar := scalar_of(field):
        wanted = [_read(scalar, item, (*place, position)) for position, item in enumerate(value)]
        _check_same([*target], wanted, place)
        if not target:
            target.extend(wanted)
        return
    if len(value) > MAX_OBJECTS_IN_LIST:
        raise invalid(place, f"{len(value):,} items are too many for one request")
    for position, item in enumerate(value):
        read_into(target.add(), item, (*place, position))


def _read(scalar: Scalar, value: Any, place: Place) -> Any:
    try:
        return scalar.read(value)
    except ValueError as error:
        raise invalid(place, str(error)) from None


def _bytes(value: Any, place: Place) -> Any:
    key = str(place[-1])
    if key.endswith("_base64"):
        return _read(BASE64, value, place)
    return _read(TEXT, value, place).encode() if key.endswith("_text") else json_text.serialize(value)


def _check_same(before: Any, wanted: Any, place: Place) -> None:
    if before and before != wanted:
        raise invalid(place, "another part of the request gives this field a different value; give it only once")


def _now_without_upstreams(job: Any) -> Any:
    """Lets a new job run at once if an empty `depends_on` is its only schedule. An update must not reschedule so."""
    if not isinstance(job, dict) or job.get("depends_on") != []:
        return job
    known, schedules = keys_of(job_pb2.Job.DESCRIPTOR), job_pb2.Job.DESCRIPTOR.oneofs_by_name["schedule"].fields
    given = [key for key, value in job.items() if value is not None and key in known and known[key][0] in schedules]
    return job | {"delay": "0s"} if given == ["depends_on"] else job


def _check_type(job: Any, given: Any, place: Place) -> None:
    schedule = job.WhichOneof("schedule")
    if given not in (None, *JOB_TYPES.values()):
        raise invalid(place, "must be one_off or recurring")
    # A job with dependencies may have either type, because it recurs if an upstream does.
    if given not in (None, JOB_TYPES[schedule]) and schedule != "dependencies":
        needs = "cron_expr, cron or interval" if given == "recurring" else "run_at, delay or depends_on"
        raise invalid(place, f"a {given} job needs {needs}" + (f", not {schedule}" if schedule else ""))


def _derived_content_type(message: Any, document: Mapping[str, Any], place: Place) -> str:
    if document.get("payload") is None:
        return "" if document.get("payload_text") is None else content_types.TEXT
    if message.content_type and not content_types.is_json(message.content_type):
        raise invalid((*place, "payload"), "is only for JSON content types; use payload_text or payload_base64")
    return content_types.JSON
