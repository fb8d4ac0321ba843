"""Stores a step's result as JSON, also if no annotation gives its exact type.

Such a value is split into plain JSON and a *shape*, which names the classes that JSON cannot express:

    {"$python": ["decimal:Decimal", null], "value": "1.50"}

A value of JSON's own types has no shape, and is stored as it is. If the step has an annotation that is too wide for
the value, such as `dict`, the object also has the key "exact". Older workers then decode "value" by the annotation, so
"exact" has the shape's JSON if that is another, and is null otherwise.
"""

import itertools
import json
import math
import typing
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import FunctionType, MethodType
from typing import Any

from raftsched.client.errors import InvalidField, permanent
from raftsched.client.flows.classes import loaded_class, name_of
from raftsched.client.messages.results import encode_result, to_compact_json
from raftsched.client.messages.trailers import trailer_data, trailer_of
from raftsched.client.tasks.body import result_codec, return_annotation
from raftsched.client.tasks.task import Sent, handle_from, handle_parts

_SHAPE_KEY = "$python"
_WITH_SHAPE = b'{"$python":'
_COLLECTIONS: dict[str, Any] = {"list": list, "tuple": tuple, "set": set, "frozenset": frozenset}

# None for plain JSON. Otherwise a class's name or a keyword, with its details, such as the shapes of its items.
Shape = list[Any] | None


class Shapes:
    """Splits values into plain JSON and shapes, and joins them again. Both raise InvalidField or PlainFailure."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        # The classes that were met so far, by name.
        self._classes: dict[str, type] = {}

    def split(self, value: Any) -> tuple[Any, Shape]:
        kind = type(value)
        if value is None or kind in (str, int, bool) or (kind is float and math.isfinite(value)):
            return value, None
        if kind in _COLLECTIONS.values():
            items, shapes = self._split_all(value)
            return items, [kind.__name__, shapes] if any(shapes) or kind is not list else None
        if kind is dict and all(type(key) is str for key in value):
            items, shapes = self._split_all(value.values())
            return dict(zip(value, items, strict=True)), ["dict", shapes] if any(shapes) else None
        if kind is dict:
            items, shapes = self._split_all(map(list, value.items()))
            return items, ["pairs", shapes]
        if isinstance(value, dict) and (found := self.split(dict(value)))[1] is not None:
            # A subclass, such as defaultdict, would be read with plain JSON in it. An equal dict is the better copy.
            return found
        if kind is Sent:
            job_id, *details = handle_parts(value)
            return job_id, ["handle", details]
        self._classes[name_of(kind)] = kind
        encoded = result_codec(kind, self._subject).encode_result(value) or b"null"
        return json.loads(encoded), [name_of(kind), json.loads(trailer_data(encoded) or b"null")]

    def join(self, plain: Any, shape: Shape) -> Any:
        if shape is None:
            return plain
        name, details = shape
        if name in _COLLECTIONS:
            return _COLLECTIONS[name](self._join_all(plain, details))
        if name == "dict":
            return dict(zip(plain, self._join_all(plain.values(), details), strict=True))
        if name == "pairs":
            return dict(self._join_all(plain, details))
        if name == "handle":
            return handle_from(plain, *details)
        if (kind := self._classes.get(name) or loaded_class(name)) is None:
            raise InvalidField(f"its class {name} is not loaded: import it outside the step", field="result")
        self._classes[name] = kind
        trailer = b"" if details is None else trailer_of(json.dumps(details).encode())
        return result_codec(kind, self._subject).decode_result(json.dumps(plain).encode() + trailer)

    def _split_all(self, values: Iterable[Any]) -> tuple[list[Any], list[Shape]]:
        """A shape that all the values share is listed only once."""
        pairs = [self.split(value) for value in values]
        shapes = [shape for _, shape in pairs]
        return [plain for plain, _ in pairs], shapes[:1] if all(shape == shapes[0] for shape in shapes) else shapes

    def _join_all(self, items: Iterable[Any], shapes: list[Shape]) -> list[Any]:
        return list(map(self.join, items, itertools.cycle(shapes)))


class StepCodec:
    """Converts the result of a step's function. Raises InvalidField for an annotation that cannot be stored."""

    def __init__(self, function: Callable[..., Any], *, max_bytes: int) -> None:
        annotation, self._name = return_annotation(function)
        self._is_typed = not (annotation in (Any, object) or _has_handle(annotation))
        self._codec = result_codec(annotation if self._is_typed else Any, self._name)
        self._shapes = Shapes(self._name)
        self._max_bytes = max_bytes

    def encode(self, value: object) -> bytes:
        """Raises PlainFailure for a value that cannot be stored."""
        encoded = self._codec.encode_exact_result(value, self._max_bytes) if self._is_typed else None
        if encoded is None and (shaped := self._with_shape(value)):
            return shaped
        encoded = encoded or self._codec.encode_result(value, self._max_bytes) or b"null"
        return self._packed(json.loads(encoded), None) if encoded.startswith(_WITH_SHAPE) else encoded

    def decode(self, stored: bytes) -> Any:
        """Raises InvalidField."""
        if stored.startswith(_WITH_SHAPE):
            found = json.loads(stored)
            if not self._is_typed or "exact" in found:
                value = self._shapes.join(found.get("exact") or found["value"], found[_SHAPE_KEY])
                if not self._is_typed or self._codec.allows_result(value):
                    return value
            stored = json.dumps(found["value"]).encode()
        try:
            return self._codec.decode_result(stored)
        except InvalidField:
            # A stored journal may have null in place of a lost result, whatever its type.
            if stored in (b"", b"null"):
                return None
            raise

    def _with_shape(self, value: object) -> bytes:
        """Returns empty bytes if the value needs no shape, no shape can describe it, or the annotation converts it."""
        shape = None
        with suppress(InvalidField):
            if not self._is_typed or self._codec.allows_result(value):
                plain, shape = self._shapes.split(value)
        if shape is None:
            return b""
        if not self._is_typed:
            return self._packed(plain, shape)
        if not self._codec.allows_result(self._shapes.join(plain, shape)):
            # A class does not know its type arguments, such as that of `deque[date]`, but the annotation does.
            return b""
        usual = self._codec.plain_json(value) if '"pairs"' in json.dumps(shape) else None
        return self._packed(plain, shape, exact=None) if usual is None else self._packed(usual, shape, exact=plain)

    def _packed(self, plain: object, shape: Shape, **more: object) -> bytes:
        packed = {_SHAPE_KEY: shape, "value": plain, **more}
        return encode_result(packed, f"{self._name} returned", to_compact_json, max_bytes=self._max_bytes)


class StepCodecs:
    """Builds the codec of each function once, because resolving an annotation takes longer than a remembered step."""

    def __init__(self, *, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._known: dict[object, tuple[StepCodec, object]] = {}

    def of(self, function: Callable[..., Any]) -> StepCodec:
        """Raises a permanent InvalidField. The closures of one definition share a codec."""
        plain = function.__func__ if type(function) is MethodType else function
        if type(plain) is not FunctionType:
            return self._new(function)
        # A decorator's wrapper has the module, the name and the annotations of the function that it wraps.
        annotation = plain.__annotations__.get("return")
        key = id(plain.__code__), plain.__module__, plain.__qualname__, id(annotation)
        if (known := self._known.get(key)) is None:
            # The code and the annotation are kept, so that their ids stay unique.
            known = self._known[key] = self._new(function), (plain.__code__, annotation)
        return known[0]

    def _new(self, function: Callable[..., Any]) -> StepCodec:
        try:
            return StepCodec(function, max_bytes=self._max_bytes)
        except InvalidField as error:
            raise permanent(error) from None


def _has_handle(annotation: Any) -> bool:
    return (typing.get_origin(annotation) or annotation) is Sent or any(map(_has_handle, typing.get_args(annotation)))
