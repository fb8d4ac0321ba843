"""Says how a value would change, and which annotation or conversion would let it arrive equal.

The texts name types and keys, but no values, because those may be confidential.
"""

import dataclasses
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Set
from datetime import date, time, timedelta
from enum import Enum

from pydantic import BaseModel

from raftsched.client.messages.task_payloads import EVERY_ITEM
from raftsched.client.tasks.differences import Difference, Kind

# For a value of a class that Pydantic does not know, and that no annotation can therefore describe.
UNKNOWN_CLASS = "convert it first, as with str(value) for a lazy string and value.item() for NumPy, or send an id"
# The first row that matches has the conversion to JSON's own types.
_CONVERSIONS: list[tuple[type | tuple[type, ...], str]] = [
    (Enum, "value.value"),
    ((date, time), "value.isoformat()"),
    (timedelta, "value.total_seconds()"),
    ((bytes, bytearray), "value.hex()"),
    (BaseModel, 'value.model_dump(mode="json")'),
    ((Set, deque, tuple, range), "list(value)"),
]


def change_of(difference: Difference) -> str:
    """Says what changes, and where."""
    sent, arrived = (type(one).__name__ for one in (difference.sent, difference.arrived))
    place = ".".join("(key)" if key is EVERY_ITEM else str(key) for key in difference.path)
    if difference.kind in (Kind.TYPE, Kind.BASE_CLASS):
        what = f"a {sent} would arrive as a {arrived}"
    elif difference.kind is Kind.KEYS:
        what = f"a {sent} with {len(difference.sent)} keys would arrive with {len(difference.arrived)}"
    else:
        what = f"a {sent} would arrive with another value"
    return f"{what}: at {place}" if place else what


def refusal_of(difference: Difference, *, is_untyped: bool = False) -> str:
    """Says what changes, and what would do. `is_untyped` means that the annotation allows any value at that place."""
    kind, path, sent, arrived = difference
    if isinstance(sent, Iterator):
        advice = "an iterator can be read only once, so send a list"
    elif kind is Kind.KEYS:
        advice = "declare every key, and use keys that differ as strings"
    elif kind is Kind.BASE_CLASS:
        advice = "name the subclass in the annotation, as in `Base | Subclass`, or convert the value"
    elif is_untyped and path[-1:] == (EVERY_ITEM,):
        advice = f"annotate the mapping as `dict[{_annotation_of(sent)}, ...]`, or use strings as its keys"
    elif is_untyped and kind is Kind.ITEMS:
        advice = f"annotate it as `{_annotation_of(sent)}`, or send a set of strings"
    elif is_untyped:
        advice = f"annotate it as `{_annotation_of(sent)}`, or send {_conversion_of(sent)}"
    elif kind is Kind.TYPE and isinstance(arrived, float | list):
        advice = f"annotate it as `{_annotation_of(sent)}` alone, or send {type(arrived).__name__}(value)"
    elif kind in (Kind.TYPE, Kind.ITEMS):
        advice = "annotate it with one exact type, or give each member of its union a Literal field"
    else:
        advice = "an alias, an exclusion, a serializer or a validator changes it; use a type that reads what it writes"
    return f"{change_of(difference)}; {advice}"


def refusal_without_annotation(difference: Difference) -> str:
    """Works like `refusal_of`, for a receiver that reads plain JSON whatever its annotations say."""
    is_key = difference.kind is Kind.KEYS or difference.path[-1:] == (EVERY_ITEM,)
    advice = "use strings as keys" if is_key else f"send {_conversion_of(difference.sent)}"
    return f"{change_of(difference)}; {advice}"


def _conversion_of(value: object) -> str:
    """Returns an expression that turns the value into one of JSON's own types."""
    otherwise = "dataclasses.asdict(value)" if dataclasses.is_dataclass(value) else "str(value)"
    return next((text for kinds, text in _CONVERSIONS if isinstance(value, kinds)), otherwise)


def _annotation_of(value: object) -> str:
    name = type(value).__name__
    if isinstance(value, Mapping) and value:
        return f"{name}[{_union_of(value)}, {_union_of(value.values())}]"
    if isinstance(value, Set | deque | list) and value:
        return f"{name}[{_union_of(value)}]"
    if type(value) is tuple and value:
        return f"tuple[{_union_of(value)}, ...]"
    return "None" if value is None else name


def _union_of(values: Iterable[object]) -> str:
    return " | ".join(sorted(set(map(_annotation_of, values))))
