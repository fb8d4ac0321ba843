"""The types of values in `apply` and workflow files: tables, lists, numbers, durations and so on.

Each ValueType both validates and converts a parsed value, and describes it in JSON Schema, so the published schema
cannot drift from the parser. `file_schema.py` combines these types. As in TOML, a "table" is a mapping.
"""

import json
import math
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import date, time, timedelta
from enum import StrEnum
from typing import Any

from raftsched.cli.apply.outline import KeyPath, path_of
from raftsched.cli.apply.raw_values import MissingValue, SharedMapping, Unquoted
from raftsched.cli.parsing.amounts import read_count, read_duration_ms
from raftsched.cli.parsing.input_warnings import Warn, warn
from raftsched.cli.parsing.values import normalize_keyword
from raftsched.model.spelling import similar_keys

_NULLS = ("~", "null", "Null", "NULL")
_BOOLEANS = ("true", "True", "TRUE", "false", "False", "FALSE")
_JSON_NUMBER = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?", re.ASCII)


class InvalidValue(Exception):
    """The value at `key_path` does not match its type.

    `is_nested_name` is true if an unknown key may be the second half of a dotted name. TOML reads `[jobs.mail.send]` as
    a job "mail" with a key "send".
    """

    def __init__(self, key_path: KeyPath, message: str, *, is_nested_name: bool = False) -> None:
        super().__init__(message)
        self.key_path = key_path
        self.is_nested_name = is_nested_name


@dataclass(frozen=True, slots=True)
class ValueType:
    """A JSON Schema, and the function that validates and converts a value of that schema.

    `convert` raises ValueError if the value itself is invalid, and InvalidValue if a nested value is.
    """

    schema: Mapping[str, Any]
    convert: Callable[[Any, KeyPath], Any]

    def read(self, value: Any, key_path: KeyPath) -> Any:
        """Converts the value. Reports every error, and a missing or null value, as InvalidValue."""
        _refuse_missing(value, key_path)
        if isinstance(value, Unquoted) and value in _NULLS:
            raise InvalidValue(key_path, "has no value; give it one, or remove the key")
        try:
            return self.convert(value, key_path)
        except (ValueError, OverflowError) as error:
            raise InvalidValue(key_path, str(error)) from None
        except RecursionError:
            raise InvalidValue(key_path, "is nested too deeply") from None

    def then(self, make: Callable[[Any], Any]) -> "ValueType":
        """Returns a type with the same schema, which also passes each converted value through `make`."""
        return ValueType(self.schema, lambda value, key_path: make(self.convert(value, key_path)))

    def with_description(self, description: str) -> "ValueType":
        return replace(self, schema={"description": description, **self.schema})


def warn_at(key_path: KeyPath) -> Warn:
    """Returns a function that issues warnings prefixed with the key path."""
    return lambda message: warn(f"{path_of(key_path)}: {message}")


def table(fields: Mapping[str, ValueType], *, required: Sequence[str] = ()) -> ValueType:
    """Returns the type of a table with the given keys.

    Keys that begin with "x-" are ignored, so that users can define YAML anchors under them.
    """

    def convert(value: Any, key_path: KeyPath) -> dict[str, Any]:
        given = {key: item for key, item in _entries(value).items() if not key.startswith("x-")}
        for key in given:
            if key not in fields:
                _refuse_missing(given[key], (*key_path, key))
                inner = {name: value_type.schema.get("properties", ()) for name, value_type in fields.items()}
                raise InvalidValue(
                    (*key_path, key),
                    f"unknown key; {_unknown_key_hint(key, inner, given)}",
                    is_nested_name=len(key_path) > 1 and _has_any_key(given[key], required or fields),
                )
        for key in required:
            if key not in given:
                raise InvalidValue((*key_path, key), "is missing")
        return {key: fields[key].read(item, (*key_path, key)) for key, item in given.items()}

    schema = {
        "type": "object",
        "properties": {key: value_type.schema for key, value_type in fields.items()},
        "patternProperties": {"^x-": {}},
        "additionalProperties": False,
    }
    return ValueType({**schema, "required": list(required)} if required else schema, convert)


def _unknown_key_hint(key: str, known: Mapping[str, Collection[str]], given: Collection[str]) -> str:
    """Suggests a fix for an unknown key: the key that it misspells, or the nested table in which it belongs.

    `known` maps each allowed key to the keys of its nested table. `given` has the keys that the table already sets.
    """
    if meant := [one for one in similar_keys(key, known) if one not in given]:
        return f"did you mean {' or '.join(meant)}?"
    if len(parents := [one for one, inner in known.items() if key in inner]) == 1:
        return f"move it into {parents[0]}"
    return f"the keys are {', '.join(sorted(known))}"


def by_name(value_type: ValueType) -> ValueType:
    """Returns the type of a table with arbitrary keys, whose values all have one type."""
    return ValueType(
        {"type": "object", "additionalProperties": value_type.schema},
        lambda value, key_path: {key: value_type.read(item, (*key_path, key)) for key, item in _entries(value).items()},
    )


def resources(value_type: ValueType) -> ValueType:
    """Returns the type of a table that maps names to resources, such as `jobs`.

    An entry whose name begins with "x-" is ambiguous. It may be a template, which only holds YAML for other entries to
    reuse, or a real resource such as a job named x-ray. It is a resource if it repeats its name under the key `name`.
    It is a template, and is ignored, if it is not a table or has a YAML anchor. It is also a template if it contains
    anchors but none of the keys that identify a resource: the required keys, such as `handler`, or any known key if
    none is required.

    Any other "x-" entry is refused, because ignoring it could drop a resource, and applying it could run a template.
    """
    identifying_keys = value_type.schema.get("required") or value_type.schema["properties"]

    def convert(value: Any, key_path: KeyPath) -> dict[str, Any]:
        found = {}
        for name, item in _entries(value).items():
            here, has_anchor = (*key_path, name), isinstance(item, SharedMapping) and item.has_anchor
            contains_anchors = isinstance(item, SharedMapping) and item.contains_anchors
            if not name.startswith("x-"):
                found[name] = value_type.read(item, here)
                if name.startswith(("//", "#")) or (has_anchor and name.startswith((".", "_", "X-", "x_"))):
                    advice = "begin the name of a template with x-" if has_anchor else "quoted text is not a comment"
                    warn_at(here)(f"is applied under this name; {advice}")
            elif isinstance(item, dict) and item.get("name") == name:
                found[name] = value_type.read(_without(item, "name"), here)
            elif (
                not isinstance(item, dict)
                or has_anchor
                or (contains_anchors and item.keys().isdisjoint(identifying_keys))
            ):
                continue
            else:
                advice = f"move a template to the top of the file, or confirm with the key name and the value {name}"
                raise InvalidValue(here, f"may be a template or a name; {advice}")
        return found

    return ValueType({**by_name(value_type).schema, "patternProperties": {"^x-": {}}}, convert)


def _without(entries: dict[str, Any], key: str) -> dict[str, Any]:
    rest = {name: item for name, item in entries.items() if name != key}
    return SharedMapping(rest, entries.inherited) if isinstance(entries, SharedMapping) else rest


def whole_number(least: int = 0, most: int | None = None) -> ValueType:
    """Returns the type of an integer from `least` to `most`."""
    bounds = {"minimum": least} if most is None else {"minimum": least, "maximum": most}
    return ValueType({"type": "integer", **bounds}, lambda value, _: read_count(_scalar(value), least, most))


def number(least: float = 0) -> ValueType:
    """Returns the type of a decimal number that is at least `least`."""

    def convert(value: Any, _key_path: KeyPath) -> float:
        if not re.fullmatch(r"\+?([0-9][0-9_]*+(\.[0-9]*+)?|\.[0-9]++)([eE][-+]?[0-9]+)?", _scalar(value)):
            raise ValueError("must be a number such as 2 or 0.5")
        if float(value) < least:
            raise ValueError(f"must be a number, {least:g} or more, not {float(value):g}")
        return float(value)

    return ValueType({"type": "number", "minimum": least}, convert)


def explaining_zero(value_type: ValueType, meaning: str) -> ValueType:
    """Returns the same numeric type, with a warning that explains what 0 means."""

    def convert(value: Any, key_path: KeyPath) -> Any:
        if (converted := value_type.convert(value, key_path)) == 0:
            warn_at(key_path)(f"0 means {meaning}")
        return converted

    return ValueType(value_type.schema, convert)


def list_of(value_type: ValueType) -> ValueType:
    def convert(value: Any, key_path: KeyPath) -> tuple[Any, ...]:
        if not isinstance(value, list):
            lacks_space = isinstance(value, Unquoted) and value.startswith("-")
            raise ValueError(
                "must be a list" + ("; write a blank after each dash" if lacks_space else ", as in [a, b]")
            )
        return tuple(value_type.read(item, (*key_path, position)) for position, item in enumerate(value))

    return ValueType({"type": "array", "items": value_type.schema}, convert)


def choice(kind: type[StrEnum]) -> ValueType:
    """Returns the type of a member of the enum `kind`, written as a keyword such as "all_done"."""
    known = [member.lower() for member in kind if member != "UNSPECIFIED"]

    def convert(value: Any, _key_path: KeyPath) -> StrEnum:
        if not isinstance(value, str) or normalize_keyword(value) not in known:
            raise ValueError(f"must be one of {', '.join(known)}")
        return kind(normalize_keyword(value).upper())

    return ValueType({"enum": known}, convert)


def _refuse_missing(value: Any, key_path: KeyPath) -> None:
    if isinstance(value, MissingValue):
        raise InvalidValue(key_path, f"has no value; {value.advice}")


def _has_any_key(value: Any, keys: Collection[str]) -> bool:
    """Whether the table has one of `keys`, or its first value is a table that has one, and so on recursively."""
    if not isinstance(value, dict) or not value:
        return False
    return not value.keys().isdisjoint(keys) or _has_any_key(next(iter(value.values())), keys)


def _entries(value: Any) -> dict[str, Any]:
    if not isinstance(value, dict):
        lacks_space = isinstance(value, Unquoted) and re.match(r"[^\W\d][\w-]*:\S", value)
        found = "a list" if isinstance(value, list) else "one value"
        advice = "; write a blank after each colon" if lacks_space else ""
        raise ValueError(f"must be a table of names and values, not {found}{advice}")
    return value


def _scalar(value: Any) -> str:
    if value is None:
        raise ValueError("has no value; give it one, or remove it")
    if isinstance(value, list | dict):
        raise ValueError(f"must be one value, not {'a list' if isinstance(value, list) else 'a table'}")
    return value.isoformat() if isinstance(value, date | time) else str(value)


def _text(value: Any, _key_path: KeyPath) -> str:
    text = _scalar(value)
    if not isinstance(value, str | date | time):
        raise ValueError("must be a string; put it in quotes")
    return text


def _duration(value: Any, key_path: KeyPath) -> timedelta:
    return timedelta(milliseconds=read_duration_ms(_scalar(value), warn_at(key_path)))


def _boolean(value: Any, _key_path: KeyPath) -> bool:
    if _scalar(value) not in _BOOLEANS:
        raise ValueError("must be true or false")
    return str(value).lower() == "true"


def _json(value: Any, key_path: KeyPath) -> Any:
    """Converts a payload to JSON values, with sorted keys so that reordering them does not count as a change.

    Unquoted YAML becomes a number only if JSON would spell it the same way, and a boolean or null only if it is one of
    _BOOLEANS or _NULLS. So `no` and `012` stay text.
    """
    if isinstance(value, dict):
        return {key: _json(value[key], (*key_path, key)) for key in sorted(value)}
    if isinstance(value, list):
        return [_json(item, (*key_path, position)) for position, item in enumerate(value)]
    _refuse_missing(value, key_path)
    if isinstance(value, Unquoted):
        if value in _BOOLEANS or _JSON_NUMBER.fullmatch(value):
            return _json(json.loads(value.lower()), key_path)
        return None if value in _NULLS else str(value)
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError("holds a number that JSON cannot express; put it in quotes")
    return value.isoformat() if isinstance(value, date | time) else value


TEXT = ValueType({"type": "string"}, _text)
SCALAR = ValueType({"type": "string"}, lambda value, _: _scalar(value))
BOOLEAN = ValueType({"type": "boolean"}, _boolean)
DURATION = ValueType({"type": "string"}, _duration)
ANY_JSON = ValueType({}, _json)
