"""Builds the SDK's value classes from protobuf messages, guided by the type annotations of their fields.

Most `..._value` functions call `from_message`, and spell out only the fields that need a rule of their own. Jobs,
executions and dedup claims are decoded by the thousand, so `convert.py` builds those by hand, which is faster.
"""

from collections.abc import Callable
from datetime import timedelta
from enum import StrEnum
from functools import cache, partial
from types import UnionType
from typing import Any, TypeVar, cast, get_args, get_origin, get_type_hints

from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.client.messages.fields import duration_value, enum_value, time_value

T = TypeVar("T")


def from_message(value_class: type[T], message: Message, /, **overrides: Any) -> T:
    """Returns an instance of the dataclass `value_class`, with each field read from the message's field of that name.

    `overrides` supplies field values directly. A field that is in neither the message nor `overrides` keeps its
    default. A field of type `X | None` becomes None if it is unset; a plain scalar counts as unset if it is 0 or empty.
    """
    readers = _field_readers(cast("type", value_class), message.DESCRIPTOR, tuple(overrides))
    return value_class(**{name: read(message) for name, read in readers.items()}, **overrides)


@cache
def _field_readers(value_class: Any, descriptor: Any, skipped: tuple[str, ...]) -> dict[str, Callable[[Message], Any]]:
    return {
        name: _field_reader(annotation, descriptor.fields_by_name[name])
        for name, annotation in get_type_hints(value_class).items()
        if name in descriptor.fields_by_name and name not in skipped
    }


def _field_reader(annotation: Any, field: Any) -> Callable[[Message], Any]:
    """Returns a function that reads the protobuf field `field` from a message, as the type `annotation`."""
    name, is_optional = field.name, isinstance(annotation, UnionType)
    convert = _converter(get_args(annotation)[0] if is_optional else annotation, field)
    if not is_optional:
        return lambda message: convert(getattr(message, name))
    if field.has_presence:
        return lambda message: convert(getattr(message, name)) if message.HasField(name) else None
    return lambda message: convert(value) if (value := getattr(message, name)) else None


def _converter(annotation: Any, field: Any) -> Callable[[Any], Any]:
    if get_origin(annotation) is tuple:
        convert_item = _converter(get_args(annotation)[0], field)
        return lambda items: tuple(map(convert_item, items))
    # The annotation is not compared with `datetime`, because freezegun replaces that name with a subclass.
    if field.message_type is Timestamp.DESCRIPTOR:
        return time_value
    if annotation is timedelta:
        return duration_value
    if field.message_type is not None:
        return partial(from_message, annotation)
    if issubclass(annotation, StrEnum):
        # All names of a protobuf enum start with the prefix of its first name, such as ROLE_ in ROLE_UNSPECIFIED.
        prefix = field.enum_type.values[0].name.removesuffix("UNSPECIFIED")
        return partial(enum_value, annotation, EnumTypeWrapper(field.enum_type).Name, prefix=prefix)
    return lambda value: value
