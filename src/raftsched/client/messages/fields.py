"""Helpers that set protobuf fields from callers' values, and read them back as Python values.

The setters turn protobuf's type errors into InvalidField errors that name the offending argument.
"""

import re
import reprlib
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import MAXYEAR, MINYEAR, UTC, datetime, timedelta
from enum import StrEnum
from typing import Any, TypeGuard, TypeVar, cast

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.client.errors import InvalidField, RaftschedError
from raftsched.common.descriptors import is_list

E = TypeVar("E", bound=StrEnum)
M = TypeVar("M", bound=Message)

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# Use datetime's own subtraction, because some subclasses override it with different semantics.
_subtract = datetime.__sub__
_MAX_DURATION = timedelta(days=36_600)
# A number this large is probably a Unix timestamp, and is not accepted as a duration by `is_duration`.
_MIN_TIMESTAMP_S = 1_000_000_000

# A cache of enum members by wire number. It pays off because decoding one job looks up eight of them.
_members: dict[tuple[type[StrEnum], int], StrEnum] = {}


# What each field type accepts, for error messages.
_EXPECTED = {
    FieldDescriptor.TYPE_STRING: "a string",
    FieldDescriptor.TYPE_BYTES: "bytes",
    FieldDescriptor.TYPE_BOOL: "True or False",
    FieldDescriptor.TYPE_DOUBLE: "a number",
    FieldDescriptor.TYPE_UINT32: "a whole number from 0 to 4,294,967,295",
    FieldDescriptor.TYPE_UINT64: "a non-negative whole number",
}


def build(kind: type[M], /, **fields: Any) -> M:
    """Builds a message with these fields. Raises InvalidField, naming the field whose value is invalid."""
    try:
        return kind(**fields)
    except (TypeError, ValueError):
        for field, value in fields.items():
            of_kind = kind.DESCRIPTOR.fields_by_name[field]
            if value is not None and not is_list(of_kind) and of_kind.message_type is None:
                assign(kind(), field, value)
        raise


def assign(message: Message, field: str, value: Any, path: str = "") -> None:
    """Sets a scalar field. Raises InvalidField for a bad value.

    The error names `path` instead of `field` if it is given, for a caller whose argument has another name than the
    field.
    """
    try:
        setattr(message, field, value)
    except (TypeError, ValueError, AttributeError) as error:
        if (number := _enum_number(message, field, value)) is None:
            raise _wrong_value_error(message, field, value, path or field) from error
        setattr(message, field, number)


def extend(message: Message, field: str, items: Iterable[Any], path: str = "") -> None:
    """Appends to a repeated field. Raises InvalidField, like `assign`."""
    path = path or field
    if isinstance(items, str | bytes) or not isinstance(items, Iterable):
        raise InvalidField(f"must be a sequence, not {reprlib.repr(items)}", field=path)
    container = getattr(message, field)
    for position, item in enumerate(items):
        try:
            container.append(item)
        except (TypeError, ValueError) as error:
            if (number := _enum_number(message, field, item)) is None:
                raise _wrong_value_error(message, field, item, f"{path}[{position}]") from error
            container.append(number)


def _enum_number(message: Message, field: str, name: object) -> int | None:
    """Returns the number of `name` in the field's enum, or None.

    Pure-Python protobuf accepts enum names only in constructors.
    """
    enum = message.DESCRIPTOR.fields_by_name[field].enum_type
    if enum is None or not isinstance(name, str) or name not in enum.values_by_name:
        return None
    return int(enum.values_by_name[name].number)


def set_labels(message: Message, labels: Mapping[str, str]) -> None:
    """Copies the labels into the message. Raises InvalidField unless they map strings to strings."""
    if type(labels) is not dict and not isinstance(labels, Mapping):
        raise InvalidField(f"must be a mapping of strings to strings, not {reprlib.repr(labels)}", field="labels")
    container = getattr(message, "labels")  # noqa: B009
    for key, value in labels.items():
        if not isinstance(key, str):
            raise InvalidField(f"the key {reprlib.repr(key)} is not a string", field="labels")
        try:
            container[key] = value
        except (TypeError, ValueError) as error:
            raise InvalidField(f"{reprlib.repr(value)} is not a string", field=f"labels[{key}]") from error


def checked_request_id(given: str | None) -> str:
    """Returns the caller's request id, or a random one for None. Raises InvalidField for an empty or unencodable id."""
    if given is not None and not (isinstance(given, str) and given):
        raise InvalidField("must be a non-empty string; omit it to have one generated", field="request_id")
    if given and not given.isascii() and given.encode(errors="replace").decode() != given:
        raise InvalidField("has a lone surrogate; use text that UTF-8 can encode", field="request_id")
    return uuid.uuid4().hex if given is None else given


def require(value: object, kind: type, field: str) -> None:
    """Raises InvalidField unless `value` is an instance of `kind`."""
    if not isinstance(value, kind):
        raise InvalidField(f"{reprlib.repr(value)} is not a {kind.__name__}", field=field)


@contextmanager
def within(path: str) -> Iterator[None]:
    """Prefixes `path` to the field of any InvalidField that is raised in the `with` block."""
    try:
        yield
    except InvalidField as error:
        error.field = f"{path}.{error.field}"
        raise


@contextmanager
def counted_from(first: int) -> Iterator[None]:
    """Adds `first` to the list index in the field of an error that is raised in the `with` block.

    The block sends a part of the caller's list, starting at index `first`. With `first=1000`, `jobs[17].name` becomes
    `jobs[1017].name`.
    """

    def counted(text: str) -> str:
        return re.sub(r"^(\w+)\[(\d+)\]", lambda item: f"{item[1]}[{first + int(item[2])}]", text)

    try:
        yield
    except RaftschedError as error:
        # A node's message starts with the field path, so it needs the same correction.
        error.field, error.message = counted(error.field), counted(error.message)
        raise


def _wrong_value_error(message: Message, field: str, value: Any, path: str) -> InvalidField:
    kind = message.DESCRIPTOR.fields_by_name[field].type
    if kind == FieldDescriptor.TYPE_STRING and isinstance(value, str):
        return InvalidField("has characters that are not Unicode", field=path)
    expected = _EXPECTED.get(kind, "a value of this field")
    return InvalidField(f"{reprlib.repr(value)} is not {expected}", field=path)


def fill(action: Callable[[], object], field: str, message: str = "") -> None:
    """Runs `action`, and converts its conversion errors to InvalidField for `field`."""
    try:
        action()
    except (TypeError, ValueError, AttributeError, OverflowError) as error:
        raise InvalidField(message or str(error), field=field) from error


def set_time(message: Timestamp, value: object, field: str) -> None:
    if not isinstance(value, datetime) or value.utcoffset() is None:
        raise InvalidField("must be a datetime with a time zone", field=field)
    if MINYEAR < value.year < MAXYEAR:
        # A time after the year 1 and before the year 9999 fits into a Timestamp whatever its zone, so protobuf's slow
        # `FromDatetime` is not needed.
        since = _subtract(value, EPOCH)
        message.seconds, message.nanos = since.days * 86_400 + since.seconds, since.microseconds * 1000
    else:
        fill(lambda: message.FromDatetime(value), field)


def set_duration(message: Duration, value: timedelta | float, field: str) -> None:
    """Sets a Duration from a timedelta or a number of seconds. Raises InvalidField.

    It rounds up to milliseconds, because a node refuses fractions of one, and nothing may end early.
    """
    if not isinstance(value, timedelta) or (value.microseconds % 1000 and 0 <= value.days < _MAX_DURATION.days):
        value = as_duration(value, field)
    message.SetInParent()
    if value.days == 0:
        # A non-negative duration of less than a day, the common case, is set directly. Protobuf's `FromTimedelta` would
        # spend most of its time on the sign and the range check.
        message.seconds, message.nanos = value.seconds, value.microseconds * 1000
    else:
        fill(lambda: message.FromTimedelta(value), field)


def set_interval(message: Duration, value: timedelta | float, field: str) -> None:
    """Like `set_duration`, but leaves a timedelta's fraction for the node to refuse: rounded ticks would drift."""
    if isinstance(value, timedelta) and value.microseconds % 1000:
        fill(lambda: message.FromTimedelta(value), field)
    else:
        set_duration(message, value, field)


def as_duration(value: float | timedelta, field: str) -> timedelta:
    """Returns the value as a timedelta, rounded up to milliseconds. Raises InvalidField unless it is 0 to 100 years."""
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if (
        isinstance(seconds, bool)
        or not isinstance(seconds, int | float)
        or not 0 <= seconds <= _MAX_DURATION.total_seconds()
    ):
        raise InvalidField(
            f"{reprlib.repr(value)} is not a timedelta or a number of seconds, from 0 to 100 years", field=field
        )
    duration = timedelta(seconds=seconds)
    return duration + -duration % timedelta(milliseconds=1)


def is_duration(value: object) -> TypeGuard[float | timedelta]:
    """Whether an argument that may be a datetime or a duration is a duration.

    A number counts as a duration in seconds only below `_MIN_TIMESTAMP_S`, because a larger one is probably a Unix
    timestamp.
    """
    return isinstance(value, timedelta) or (isinstance(value, int | float) and value < _MIN_TIMESTAMP_S)


def time_value(message: Timestamp) -> datetime:
    return EPOCH + timedelta(seconds=message.seconds, microseconds=message.nanos // 1000)


def optional_time(message: Message, field: str) -> datetime | None:
    return time_value(getattr(message, field)) if message.HasField(field) else None


def duration_value(message: Duration) -> timedelta:
    return timedelta(seconds=message.seconds, microseconds=message.nanos // 1000)


def member_name(enum: type[E], value: E | str, field: str) -> str:
    try:
        return str(enum(value))
    except ValueError as error:
        names = ", ".join(str(member) for member in enum)
        raise InvalidField(f"{value!r} is not one of {names}", field=field) from error


def enum_value(enum: type[E], name: Callable[[Any], str], number: int, prefix: str) -> E:
    """Returns the enum member for a wire number, or UNSPECIFIED for a number from a newer release."""
    member = _members.get((enum, number))
    if member is None:
        try:
            member = _members[enum, number] = enum(name(number).removeprefix(prefix))
        except ValueError:
            return enum("UNSPECIFIED")
    return cast("E", member)
