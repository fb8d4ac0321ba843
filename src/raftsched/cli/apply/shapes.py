"""The shapes of values in a file. Each shape both reads a value and describes it in JSON Schema."""

import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import date, time, timedelta
from difflib import get_close_matches
from enum import StrEnum
from typing import Any

from raftsched.cli.apply.documents import Place, Unquoted
from raftsched.cli.reading.values import usual_word
from raftsched.model.durations import parse_duration_ms

_NULLS = ("", "~", "null", "Null", "NULL")
_BOOLEANS = ("true", "True", "TRUE", "false", "False", "FALSE")
_JSON_NUMBER = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?", re.ASCII)


class Misfit(Exception):
    """A value does not have its shape."""

    def __init__(self, place: Place, message: str) -> None:
        super().__init__(message)
        self.place = place


@dataclass(frozen=True, slots=True)
class Shape:
    """`convert` raises ValueError about the value itself, and Misfit about a part of it."""

    schema: Mapping[str, Any]
    convert: Callable[[Any, Place], Any]

    def read(self, value: Any, place: Place) -> Any:
        """Raises Misfit."""
        if isinstance(value, Unquoted) and value in _NULLS:
            raise Misfit(place, "has no value; give it one, or remove the key")
        try:
            return self.convert(value, place)
        except (ValueError, OverflowError) as error:
            raise Misfit(place, str(error)) from None
        except RecursionError:
            raise Misfit(place, "is nested too deeply") from None

    def then(self, make: Callable[[Any], Any]) -> "Shape":
        """The same shape, with its values passed through `make`."""
        return Shape(self.schema, lambda value, place: make(self.convert(value, place)))

    def about(self, description: str) -> "Shape":
        return replace(self, schema={"description": description, **self.schema})


def table(fields: Mapping[str, Shape], *, required: Sequence[str] = ()) -> Shape:
    """A table with these keys. Keys that begin with "x-" are ignored, which gives YAML anchors a home."""

    def convert(value: Any, place: Place) -> dict[str, Any]:
        given = {key: item for key, item in _entries(value).items() if not key.startswith("x-")}
        for key in given:
            if key not in fields:
                close = get_close_matches(key[:60].lower(), fields, 1, 0.7)
                hint = f"did you mean {close[0]}?" if close else f"the keys are {', '.join(sorted(fields))}"
                if len(place) > 1 and isinstance(given[key], dict) and not close:
                    hint = f"a name with a dot needs quotes in TOML, and {hint}"
                raise Misfit((*place, key), f"unknown key; {hint}")
        for key in required:
            if key not in given:
                raise Misfit((*place, key), "is missing")
        return {key: fields[key].read(item, (*place, key)) for key, item in given.items()}

    schema = {
        "type": "object",
        "properties": {key: shape.schema for key, shape in fields.items()},
        "patternProperties": {"^x-": {}},
        "additionalProperties": False,
    }
    return Shape({**schema, "required": list(required)} if required else schema, convert)


def by_name(shape: Shape) -> Shape:
    """A table whose keys the user chooses."""
    return Shape(
        {"type": "object", "additionalProperties": shape.schema},
        lambda value, place: {key: shape.read(item, (*place, key)) for key, item in _entries(value).items()},
    )


def list_of(shape: Shape) -> Shape:
    def convert(value: Any, place: Place) -> tuple[Any, ...]:
        if not isinstance(value, list):
            raise ValueError("must be a list, as in [a, b]")
        return tuple(shape.read(item, (*place, number)) for number, item in enumerate(value))

    return Shape({"type": "array", "items": shape.schema}, convert)


def choice(kind: type[StrEnum]) -> Shape:
    known = [member.lower() for member in kind if member != "UNSPECIFIED"]

    def convert(value: Any, _place: Place) -> StrEnum:
        if not isinstance(value, str) or usual_word(value) not in known:
            raise ValueError(f"must be one of {', '.join(known)}")
        return kind(usual_word(value).upper())

    return Shape({"enum": known}, convert)


def _entries(value: Any) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise ValueError(
            f"must be a table of names and values, not {'a list' if isinstance(value, list) else 'one value'}"
        )
    return value


def _text(value: Any, _place: Place) -> str:
    if isinstance(value, date | time):
        return value.isoformat()
    if not isinstance(value, str):
        raise ValueError("must be a string; put it in quotes")
    return str(value)


def _whole(value: Any, _place: Place) -> int:
    if not re.fullmatch(r"\+?[0-9][0-9_]{0,30}", str(value)):
        raise ValueError("must be a whole number, 0 or more")
    return int(value)


def _number(value: Any, _place: Place) -> float:
    if not re.fullmatch(r"\+?([0-9][0-9_]*(\.[0-9]*)?|\.[0-9]+)([eE][-+]?[0-9]+)?", str(value)):
        raise ValueError("must be a number such as 2 or 0.5")
    return float(value)


def _boolean(value: Any, _place: Place) -> bool:
    if str(value) not in _BOOLEANS:
        raise ValueError("must be true or false")
    return str(value).lower() == "true"


def _json(value: Any) -> Any:
    """Unquoted YAML is a number, boolean or null only in JSON's spelling. Keys are sorted: their order is no change."""
    if isinstance(value, dict):
        return {key: _json(value[key]) for key in sorted(value)}
    if isinstance(value, list):
        return [_json(item) for item in value]
    if isinstance(value, Unquoted):
        if value in _BOOLEANS or _JSON_NUMBER.fullmatch(value):
            return _json(json.loads(value.lower()))
        return None if value in _NULLS else str(value)
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError("holds a number that JSON cannot express; put it in quotes")
    return value.isoformat() if isinstance(value, date | time) else value


TEXT = Shape({"type": "string"}, _text)
WHOLE = Shape({"type": "integer", "minimum": 0}, _whole)
NUMBER = Shape({"type": "number", "minimum": 0}, _number)
BOOLEAN = Shape({"type": "boolean"}, _boolean)
DURATION = Shape({"type": "string"}, lambda value, _: timedelta(milliseconds=parse_duration_ms(str(value))))
ANY_JSON = Shape({}, lambda value, _: _json(value))
