"""Encodes a signal's value that is not plain JSON, such as a dataclass, so that the wait returns an equal one.

The sender cannot know the receiver's `kind`, or whether it names one. So the value's own classes take the place of an
annotation, and travel as its shape (`shapes.py`) in the annex of the trailer. The JSON itself names no class, and any
SDK can read it. The trailer's data has the traits, for a receiver that decodes that JSON by a `kind`.
"""

import dataclasses
import functools
import itertools
import json
import sys
from collections import deque
from contextlib import suppress
from enum import Enum
from typing import Any

from pydantic import AnyUrl, BaseModel

from raftsched.client.errors import InvalidField
from raftsched.client.flows.classes import loaded_class, name_of
from raftsched.client.messages.results import JsonResult, to_compact_json
from raftsched.client.messages.task_payloads import sort_key
from raftsched.client.messages.trailers import trailer_annex, trailer_data, trailer_of, without_trailer
from raftsched.client.tasks.advice import UNKNOWN_CLASS, refusal_of
from raftsched.client.tasks.body import importable_name
from raftsched.client.tasks.codec import Codec
from raftsched.client.tasks.differences import beyond_tuples, differences
from raftsched.client.tasks.shapes import Shape, Shapes

_BEFORE, _AFTER = b'{"value":', b"}"
_SUBJECT = "a signal"
_SETS = ("set", "frozenset")


def encode_typed(value: object) -> JsonResult:
    """Raises InvalidField for a value that would not arrive equal."""
    shapes = _SignalShapes(_SUBJECT)
    try:
        plain, shape = shapes.split(value)
        encoded = to_compact_json(plain).encode()
        if not any(beyond_tuples(differences(value, plain))):
            return JsonResult(encoded)
        for difference in differences(value, shapes.join(json.loads(encoded), shape)):
            raise InvalidField(refusal_of(difference), field="value")
    except RecursionError:
        raise InvalidField("contains itself, or is nested too deeply", field="value") from None
    except InvalidField as error:
        raise InvalidField(error.message, field="value") from None
    except ValueError as error:
        raise InvalidField(f"cannot be written as JSON: {error}", field="value") from None
    traits, annex = (json.dumps(one, separators=(",", ":")).encode() for one in (_traits_of(plain, shape), shape))
    return JsonResult(encoded + trailer_of(traits, annex))


def decode_typed(stored: bytes, kind: Codec | None) -> Any:
    """Returns the value that was sent. A `kind` that does not allow that value decodes its JSON instead.

    Raises InvalidField.
    """
    if kind is None:
        try:
            return _SignalShapes(_SUBJECT).join(json.loads(stored), _shape_of(stored))
        except (ValueError, TypeError, LookupError) as error:
            problem = error.message if isinstance(error, InvalidField) else error
            advice = "import the value's classes, or give the wait a kind; kind=dict reads an object as plain JSON"
            raise InvalidField(f"the signal's value cannot be rebuilt: {problem}; {advice}", field="kind") from None
    decoded = kind.decode_signal(stored)
    # The kind's validators may raise anything for a value that is not JSON.
    with suppress(Exception):
        if (shape := _shape_of(stored)) is not None:
            sent = _ShapesUnderKind(_SUBJECT).join(json.loads(stored), shape)
            if any(differences(sent, decoded)) and kind.allows_result(sent):
                return sent
    return decoded


def _shape_of(stored: bytes) -> Shape:
    shape: Shape = json.loads(trailer_annex(stored) or b"null")
    return shape


class _SignalShapes(Shapes):
    """Gives a value the JSON that it has as a task's argument, in which sets are sorted and every dict is an object.

    The shape "keys" is that of a dict whose keys are not all strings. Its details are the shapes of the keys, and those
    of the values. A key that is no string in JSON stands as its JSON text, and its shape is wrapped in "text".
    """

    COLLECTIONS = Shapes.COLLECTIONS | {"deque": deque}

    def split(self, value: Any) -> tuple[Any, Shape]:
        if type(value) not in (set, frozenset):
            return super().split(value)
        items, shapes = self._split_all(sorted(value, key=lambda item: sort_key(self.split(item)[0])))
        return items, [type(value).__name__, shapes]

    def _split_other(self, value: Any) -> tuple[Any, Shape]:
        if not isinstance(value, dict):
            return super()._split_other(value)
        if type(value) is not dict:
            return self.split(dict(value))
        keys = [
            (plain, shape) if isinstance(plain, str) else (to_compact_json(plain), ["text", shape])
            for plain, shape in map(self.split, value)
        ]
        items, shapes = self._split_all(value.values())
        plain = {key: item for (key, _), item in zip(keys, items, strict=True)}
        if len(plain) < len(value):
            raise InvalidField("two keys of a dict would arrive as one; use keys that differ as strings", field="value")
        return plain, ["keys", [[shape for _, shape in keys], shapes]]

    def _join_other(self, plain: Any, name: str, details: Any) -> Any:
        if name == "keys":
            keys, items = self._join_all(plain, details[0]), self._join_all(plain.values(), details[1])
            return dict(zip(keys, items, strict=True))
        return self.join(json.loads(plain), details) if name == "text" else super()._join_other(plain, name, details)

    def _encode(self, value: object) -> bytes:
        kind: Any = type(value)
        encoded = _codec(kind).encode_arguments((value,), {})
        traits = trailer_data(encoded)
        return _value_in(without_trailer(encoded)) + (traits and trailer_of(_value_in(traits)))

    def _name_of(self, kind: type) -> str:
        """The sender's script may be a module that the worker has imported, and the other way round."""
        module, _, path = name_of(kind).partition(":")
        return f"{importable_name(module)}:{path}"

    def _class_of(self, name: str) -> type:
        """A sender may only choose among classes for data. Pydantic's ImportString, for one, would import a module."""
        if (kind := _loaded(name)) is None:
            raise InvalidField(f"the class {name} is not loaded", field="kind")
        is_standard = kind.__module__.partition(".")[0] in sys.stdlib_module_names
        if not (is_standard or dataclasses.is_dataclass(kind) or issubclass(kind, BaseModel | AnyUrl | Enum | tuple)):
            raise InvalidField(f"the class {name} is read only if it is the kind", field="kind")
        return kind


class _ShapesUnderKind(_SignalShapes):
    """A kind needs none of the sender's classes. An object of a missing class stays JSON, and its siblings do not."""

    def _join_other(self, plain: Any, name: str, details: Any) -> Any:
        is_missing = ":" in name and _loaded(name) is None
        return plain if is_missing else super()._join_other(plain, name, details)


def _loaded(name: str) -> type | None:
    module, _, path = name.partition(":")
    of_script = loaded_class(f"__main__:{path}") if module == importable_name("__main__") else None
    return of_script or loaded_class(name)


def _traits_of(plain: Any, shape: Shape) -> Any:
    """Gathers the traits in a shape into the structure that `traits.py` describes."""
    if shape is None or shape[0] == "text":
        return None
    name, details = shape
    if name == "dict":
        return {key: one for key, one in zip(plain, _all_traits(plain.values(), details), strict=True) if one} or None
    if name == "keys":
        pairs = zip(_all_traits(plain, details[0]), _all_traits(plain.values(), details[1]), strict=True)
        found = [list(pair) if any(pair) else None for pair in pairs]
    elif name in _SignalShapes.COLLECTIONS:
        found = _all_traits(plain, details)
    else:
        return details
    if not any(found):
        return None
    # The receiver's set has another order, so only traits that all its items share can be restored.
    return found[:1] if found.count(found[0]) == len(found) else None if name in _SETS else found


def _all_traits(items: Any, shapes: list[Shape]) -> list[Any]:
    return list(map(_traits_of, items, itertools.cycle(shapes)))


def _value_in(arguments: bytes) -> bytes:
    return arguments[len(_BEFORE) : -len(_AFTER)]


@functools.lru_cache(maxsize=256)
def _codec(kind: type) -> Codec:
    def signal(value: object) -> None: ...

    signal.__annotations__ = {"value": kind}
    try:
        return Codec(signal, _SUBJECT)
    except InvalidField as error:
        raise InvalidField(f"{error.message}; {UNKNOWN_CLASS}", field="value") from None
