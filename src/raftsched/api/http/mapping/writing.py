"""Converts a response message to JSON.

Every key is always present, except for bytes fields. Such a field has three keys, for JSON, base64 and text, of which
only those that suit the data appear.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any

from raftsched.api.http.mapping import json_text
from raftsched.api.http.mapping.scalars import BASE64, Field, scalar_of
from raftsched.api.http.mapping.shapes import JOB_TYPES, is_bytes, map_value, place_of, shape_of
from raftsched.api.http.problems import problem_of_status
from raftsched.common.descriptors import is_list
from raftsched.model.content_types import is_json
from raftsched.v1 import event_pb2, execution_pb2, job_pb2

_Getter = Callable[[Any], Any]
_MANY_RANGES = 16
_RAW_ENCODINGS = (execution_pb2.RESULT_ENCODING_BYTES, execution_pb2.RESULT_ENCODING_TEXT)


def document_of(message: Any) -> dict[str, Any]:
    if isinstance(message, job_pb2.CreateError):
        problem = problem_of_status(message)
        problem.place = place_of(job_pb2.CreateJobRequest.DESCRIPTOR, problem.field, None)
        return problem.document()
    document: dict[str, Any] = {}
    for field in shape_of(message.DESCRIPTOR).flattened:
        document |= document_of(getattr(message, field.name))
    for key, get in _getters(message.DESCRIPTOR).items():
        value = get(message)
        if isinstance(value, bytes):
            document |= _forms(key, value, getattr(message, "content_type", ""))
            if getattr(message, "encoding", None) in _RAW_ENCODINGS:
                # The data was not encoded as JSON, so add its base64 and text forms. If it happens to parse as JSON,
                # that form is given too.
                document |= _raw_forms(key, value)
        else:
            document[key] = value
    if isinstance(message, job_pb2.Job):
        document["type"] = JOB_TYPES[message.WhichOneof("schedule")]
    return document


@cache
def _getters(message_type: Any) -> dict[str, _Getter]:
    members = shape_of(message_type).members.items()
    return {key: _getter(*path) for key, path in members if not is_bytes(path[-1]) or key == path[-1].name}


def _getter(field: Field, *deeper: Field) -> _Getter:
    name = field.name
    scalar = scalar_of(map_value(field) or field)
    write = _getter(*deeper) if deeper else bytes if is_bytes(field) else scalar.write if scalar else document_of
    if map_value(field):
        return lambda message: {str(key): write(value) for key, value in sorted(getattr(message, name).items())}
    if field.full_name == "raftsched.v1.Event.ids":
        return _id_ranges
    if is_list(field):
        return lambda message: [write(value) for value in getattr(message, name)]
    if field.has_presence:
        return lambda message: write(getattr(message, name)) if message.HasField(name) else None
    return lambda message: write(getattr(message, name))


def _id_ranges(event: event_pb2.Event) -> Any:
    """Formats the id ranges of an event, which say which jobs and executions it concerns.

    When many jobs with scattered ids fire at once, each execution has its own range. Formatting those directly is far
    cheaper than calling `document_of` for each.
    """
    if len(event.ids) < _MANY_RANGES or not event.ids[0].execution_id:
        return [*map(document_of, event.ids)]
    texts = [f'"job_id":"{one.job_id}","execution_id":"{one.execution_id}","count":{one.count}' for one in event.ids]
    return json_text.Verbatim("[{" + "},{".join(texts) + "}]")


def _forms(key: str, data: bytes, content_type: str) -> dict[str, Any]:
    """Returns the JSON keys for a bytes field: parsed JSON if possible, else base64 and, for UTF-8, text.

    Data without a content type, such as a result, counts as JSON if it parses.
    """
    if not data:
        return {key: None}
    if not content_type or is_json(content_type):
        with suppress(ValueError):
            # A null under this key would mean that there is no data. So data that is the JSON text "null" is returned
            # as base64 and text instead.
            if (value := json_text.parse(data)) is not None:
                return {key: value}
    return _raw_forms(key, data)


def _raw_forms(key: str, data: bytes) -> dict[str, Any]:
    forms = {f"{key}_base64": BASE64.write(data)}
    with suppress(UnicodeDecodeError):
        forms[f"{key}_text"] = data.decode()
    return forms
