"""Describes how two versions of a job, workflow, calendar or limit differ, as (field, before, after) texts.

`raftsched apply` shows these to the user, to say what it changes. Long values are truncated around the first character
that differs.
"""

import json
import operator
from collections.abc import Container, Iterable, Iterator, Mapping
from itertools import takewhile
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.common.descriptors import is_list
from raftsched.model.durations import format_duration
from raftsched.v1.apply_pb2 import FieldDifference

_VALUE_MAX_LENGTH = 120
# A truncated value keeps this many characters before the first character that differs.
_CONTEXT_LENGTH = 20
# Long values are compared this many characters at a time, because a payload can have millions.
_CHUNK_LENGTH = 4_096


def between(before: Mapping[str, str], after: Mapping[str, str], prefix: str = "") -> list[FieldDifference]:
    """Compares two mappings from field path to text. `prefix` is put before each reported path."""
    paths = [path for path in {**before, **after} if before.get(path) != after.get(path)]
    return [difference(prefix + path, before.get(path, ""), after.get(path, "")) for path in paths]


def of_messages(before: Message, after: Message) -> list[FieldDifference]:
    """Compares two protobuf messages. Only the fields that differ are formatted."""
    same = {field.name for field, value in before.ListFields() if getattr(after, field.name) == value}
    return between(dict(texts(before, without=same)), dict(texts(after, without=same)))


def of_sets(field: str, before: Iterable[str], after: Iterable[str]) -> list[FieldDifference]:
    """Compares two sets. The result's `before` text lists the removed members, and its `after` text the added ones.

    Members of both sets are only counted.
    """
    old, new = set(before), set(after)
    kept = [f"({len(old & new):,} unchanged)"] if old & new else []
    removed, added = (", ".join(sorted(members) + kept) for members in (old - new, new - old))
    return [difference(field, removed, added)] if old != new else []


def difference(field: str, before: str, after: str) -> FieldDifference:
    if max(len(before), len(after)) > _VALUE_MAX_LENGTH:
        start = max(0, _common_prefix_length(before, after) - _CONTEXT_LENGTH)
        end = start + _VALUE_MAX_LENGTH
        before, after = ("…" * bool(start) + text[start:end] + "…" * (len(text) > end) for text in (before, after))
    return FieldDifference(field=field, before=_printable(before), after=_printable(after))


def _common_prefix_length(before: str, after: str) -> int:
    for start in range(0, len(before), _CHUNK_LENGTH):
        old, new = before[start : start + _CHUNK_LENGTH], after[start : start + _CHUNK_LENGTH]
        if old != new:
            return start + len([*takewhile(bool, map(operator.eq, old, new))])
    return len(before)


def _printable(text: str) -> str:
    """Writes the bytes that are not UTF-8 as escapes. That is slow, so `_text` leaves it until after the truncation."""
    return text.encode(errors="surrogateescape").decode(errors="backslashreplace")


def texts(message: Message, prefix: str = "", without: Container[str] = ()) -> Iterator[tuple[str, str]]:
    """Yields the path and text of each field that is set, except for the top-level fields in `without`."""
    for field, value in message.ListFields():
        if field.name in without:
            continue
        path = prefix + field.name
        if isinstance(value, Mapping):
            yield from ((f"{path}.{key}", value[key] or '""') for key in sorted(value))
        elif is_list(field):
            yield path, json.dumps([_text(field, item) for item in value], ensure_ascii=False)
        elif isinstance(value, Message) and not isinstance(value, Duration | Timestamp):
            yield from texts(value, f"{path}.")
        else:
            yield path, _text(field, value)


def _text(field: FieldDescriptor, value: Any) -> str:
    if isinstance(value, Duration):
        return format_duration(value.ToMilliseconds())
    if isinstance(value, Timestamp):
        return value.ToJsonString()
    if isinstance(value, Message):
        return ":".join(text for _, text in texts(value))
    if isinstance(value, bytes):
        return value.decode(errors="surrogateescape")
    if field.enum_type is not None:
        names = field.enum_type.values_by_number
        return str(names[value].name.removeprefix(names[0].name.removesuffix("UNSPECIFIED")).lower())
    return str(value)
