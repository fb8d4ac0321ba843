"""Stores a step's result as JSON, also if no annotation gives its exact type.

Such a value is split into plain JSON and a shape (`tasks/shapes.py`):

    {"$python": ["decimal:Decimal", null], "value": "1.50"}

A value of JSON's own types has no shape, and is stored as it is. If the step has an annotation that is too wide for
the value, such as `dict`, the object also has the key "exact". Older workers then decode "value" by the annotation, so
"exact" has the shape's JSON if that is another, and is null otherwise.
"""

import json
import typing
from collections.abc import Callable
from contextlib import suppress
from types import FunctionType, MethodType
from typing import Any

from raftsched.client.errors import InvalidField, permanent
from raftsched.client.messages.results import encode_result, to_compact_json
from raftsched.client.tasks.body import result_codec, return_annotation
from raftsched.client.tasks.shapes import Shape, Shapes
from raftsched.client.tasks.task import Sent, handle_from, handle_parts
from raftsched.common.annotations import annotations_of

_SHAPE_KEY = "$python"
_WITH_SHAPE = b'{"$python":'


class _StepShapes(Shapes):
    """Adds the shapes "pairs", for a dict whose keys are not all strings, and "handle"."""

    def _split_other(self, value: Any) -> tuple[Any, Shape]:
        if type(value) is dict:
            items, shapes = self._split_all(map(list, value.items()))
            return items, ["pairs", shapes]
        if isinstance(value, dict) and (found := self.split(dict(value)))[1] is not None:
            # A subclass, such as defaultdict, would be read with plain JSON in it. An equal dict is the better copy.
            return found
        if type(value) is Sent:
            job_id, *details = handle_parts(value)
            return job_id, ["handle", details]
        return super()._split_other(value)

    def _join_other(self, plain: Any, name: str, details: Any) -> Any:
        if name == "pairs":
            return dict(self._join_all(plain, details))
        return handle_from(plain, *details) if name == "handle" else super()._join_other(plain, name, details)


class StepCodec:
    """Converts the result of a step's function. Raises InvalidField for an annotation that cannot be stored."""

    def __init__(self, function: Callable[..., Any], *, max_bytes: int) -> None:
        annotation, self._name = return_annotation(function)
        self._is_typed = not (annotation in (Any, object) or _has_handle(annotation))
        self._codec = result_codec(annotation if self._is_typed else Any, self._name)
        self._shapes = _StepShapes(self._name)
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
        annotation = annotations_of(plain).get("return")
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
