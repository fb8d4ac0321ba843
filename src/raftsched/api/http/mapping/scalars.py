"""Defines the JSON form of each scalar type: its schema, and how it is read and written."""

import math
import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from typing import Any

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.api.http.mapping.json_text import Verbatim
from raftsched.model.durations import parse_duration_ms

# A field descriptor. protobuf has two implementations of descriptors, without a common type.
Field = Any

_ID_NAME = re.compile(r"(.*_)?ids?|session|replayed_as")
_WHOLE = re.compile(r"-?[0-9]{1,20}")
_EPOCH = datetime.fromtimestamp(0, UTC)


@dataclass(frozen=True, slots=True)
class Scalar:
    """The JSON form of one type. `read` takes a JSON value or the text of a query parameter, and raises ValueError."""

    schema: Mapping[str, Any]
    read: Callable[[Any], Any]
    write: Callable[[Any], Any]
    # True if the type's zero value means "none", and is written as null.
    nullable: bool = False


@cache
def scalar_of(field: Field) -> Scalar | None:
    """Returns the JSON form of the field's values, or None if they are objects."""
    if field.message_type:
        return _WELL_KNOWN.get(field.message_type.full_name)
    if field.enum_type:
        return _enum(field.enum_type)
    if field.name == "newest_id":
        # A bulk action affects only ids up to `newest_id`, so here 0 means "nothing", not "unset". Other ids are
        # written as null if they are 0. If a client sent that null back, the action would have no bound.
        return Scalar(ID.schema, ID.read, str)
    if field.type == field.TYPE_FIXED64 or (field.type == field.TYPE_UINT64 and _ID_NAME.fullmatch(field.name)):
        return ID
    if field.type == field.TYPE_BYTES:
        return BASE64
    if field.name == "next_page_token":
        return Scalar(TEXT.schema, _text, lambda token: token or None, nullable=True)
    return {
        field.CPPTYPE_STRING: TEXT,
        field.CPPTYPE_BOOL: Scalar({"type": "boolean"}, _boolean, bool),
        field.CPPTYPE_DOUBLE: _NUMBER,
        field.CPPTYPE_FLOAT: _NUMBER,
        field.CPPTYPE_UINT32: _integer(0, 2**32 - 1),
        field.CPPTYPE_UINT64: _integer(0, 2**64 - 1),
        field.CPPTYPE_INT32: _integer(-(2**31), 2**31 - 1),
        field.CPPTYPE_INT64: _integer(-(2**63), 2**63 - 1),
    }[field.cpp_type]


def enum_names(enum: Any) -> dict[int, str]:
    """Returns the names of an enum's values by number, without their common prefix and without UNSPECIFIED."""
    prefix = enum.values_by_number[0].name.removesuffix("UNSPECIFIED")
    return {value.number: value.name.removeprefix(prefix) for value in enum.values if value.number}


def _enum(enum: Any) -> Scalar:
    names = enum_names(enum)
    numbers = {name: number for number, name in names.items()}

    def read(value: Any) -> int:
        if not isinstance(value, str) or (number := numbers.get(value.upper().replace("-", "_"))) is None:
            raise ValueError(f"must be one of {', '.join(numbers)}")
        return number

    return Scalar({"type": "string", "enum": [*numbers]}, read, names.get, nullable=True)


def _integer(least: int, most: int) -> Scalar:
    schema = {"type": "integer", "format": "int64"} | ({} if least else {"minimum": 0})
    return Scalar(schema, partial(_whole, least, most), int)


def _whole(least: int, most: int, value: Any) -> int:
    if (isinstance(value, str) and _WHOLE.fullmatch(value)) or (isinstance(value, float) and value.is_integer()):
        value = int(value)
    if type(value) is not int:
        raise ValueError("must be a whole number")
    if not least <= value <= most:
        raise ValueError(f"must not be less than {least}" if value < least else f"{value} is too large")
    return value


def _id(value: Any) -> int:
    try:
        return _whole(0, 2**64 - 1, value.removeprefix("job_") if isinstance(value, str) else value)
    except ValueError:
        raise ValueError('must be an id, such as "42"') from None


def _number(value: Any) -> float:
    try:
        number = float(value.text if isinstance(value, Verbatim) else value)
    except (TypeError, ValueError):
        number = math.nan
    if isinstance(value, bool) or not math.isfinite(number):
        raise ValueError("must be a number")
    return number


def _boolean(value: Any) -> bool:
    # An empty string is a query parameter without a value, as in "?linearizable", and means true.
    word = str(value).lower() if isinstance(value, bool | str) else None
    if word not in ("true", "1", "", "false", "0"):
        raise ValueError("must be true or false")
    return word not in ("false", "0")


def _text(value: Any) -> str:
    if not isinstance(value, str):
        raise ValueError("must be a string")
    try:
        value.encode()
    except UnicodeEncodeError:
        raise ValueError("has characters that are not Unicode") from None
    return value


def _base64(value: Any) -> bytes:
    # The base64 command wraps its lines, and other tools leave out the padding.
    text = _text(value).replace("\n", "").replace("\r", "")
    try:
        return b64decode(text + "=" * (-len(text) % 4), altchars=b"-_", validate=True)
    except ValueError:
        raise ValueError("must be base64") from None


def _time(value: Any) -> Timestamp:
    try:
        # The plus sign of a UTC offset arrives as a space if it was not escaped in the URL.
        text = re.sub(r"(:[0-9.]+) ([0-9]{2}:?[0-9]{2})$", r"\1+\2", _text(value).upper())
        since = datetime.fromisoformat(text) - _EPOCH
    except (TypeError, ValueError):
        raise ValueError("must be a time with its offset, such as 2030-07-12T02:00:00Z") from None
    return Timestamp(seconds=since // timedelta(seconds=1), nanos=since.microseconds * 1000)


def _duration(value: Any) -> Duration:
    if not isinstance(value, str):
        raise ValueError('must be a duration with a unit, such as "90s" or "1h30m"')
    seconds, milliseconds = divmod(parse_duration_ms(value), 1000)
    return Duration(seconds=seconds, nanos=milliseconds * 1_000_000)


TEXT = Scalar({"type": "string"}, _text, str)
# Ids are strings, because JavaScript and jq round numbers beyond 2**53.
ID = Scalar({"type": "string", "pattern": "^[0-9]{1,20}$"}, _id, lambda id_: str(id_) if id_ else None, nullable=True)
BASE64 = Scalar({"type": "string", "contentEncoding": "base64"}, _base64, lambda data: b64encode(data).decode())
_NUMBER = Scalar({"type": "number"}, _number, float)
_WELL_KNOWN = {
    "google.protobuf.Timestamp": Scalar({"type": "string", "format": "date-time"}, _time, Timestamp.ToJsonString),
    "google.protobuf.Duration": Scalar({"type": "string", "examples": ["90s"]}, _duration, Duration.ToJsonString),
}
