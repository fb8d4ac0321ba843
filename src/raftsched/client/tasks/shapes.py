"""Splits a value without an annotation into plain JSON and a *shape*, which names the classes that JSON cannot express.

    {"total": Decimal("1.50")}  ->  {"total": "1.50"} and ["dict", [["decimal:Decimal", null]]]

A value of JSON's own types has no shape. The results of steps and the values of signals travel in this way.
"""

import itertools
import json
import math
from collections.abc import Callable, Iterable
from typing import Any, ClassVar

from raftsched.client.errors import InvalidField
from raftsched.client.flows.classes import loaded_class, name_of
from raftsched.client.messages.trailers import trailer_data, trailer_of
from raftsched.client.tasks.body import result_codec

# None for plain JSON. Otherwise a class's name or a keyword, with its details, such as the shapes of its items.
Shape = list[Any] | None

# Each turns an instance of a subclass into an equal one of the class itself. `str` would call the subclass's `__str__`.
_TO_BASE: dict[type, Callable[[Any], Any]] = {str: str.__str__, int: int, float: float, list: list, dict: dict}


class Shapes:
    """Splits values into plain JSON and shapes, and joins them again. Both raise InvalidField or PlainFailure."""

    COLLECTIONS: ClassVar[dict[str, Any]] = {"list": list, "tuple": tuple, "set": set, "frozenset": frozenset}

    def __init__(self, subject: str) -> None:
        self._subject = subject
        # The classes that were met so far, by name.
        self._classes: dict[str, type] = {}

    def split(self, value: Any) -> tuple[Any, Shape]:
        kind = type(value)
        if value is None or kind in (str, int, bool) or (kind is float and math.isfinite(value)):
            return value, None
        if kind in self.COLLECTIONS.values():
            items, shapes = self._split_all(value)
            return items, [kind.__name__, shapes] if any(shapes) or kind is not list else None
        if kind is dict and all(type(key) is str for key in value):
            items, shapes = self._split_all(value.values())
            return dict(zip(value, items, strict=True)), ["dict", shapes] if any(shapes) else None
        return self._split_other(value)

    def join(self, plain: Any, shape: Shape) -> Any:
        if shape is None:
            return plain
        name, details = shape
        if name in self.COLLECTIONS:
            return self.COLLECTIONS[name](self._join_all(plain, details))
        if name == "dict":
            return dict(zip(plain, self._join_all(plain.values(), details), strict=True))
        return self._join_other(plain, name, details)

    def _split_other(self, value: Any) -> tuple[Any, Shape]:
        """Encodes a value by its own class. The details of its shape are its traits."""
        kind = type(value)
        try:
            encoded = self._encode(value)
        except InvalidField:
            # Pydantic does not know subclasses such as Django's SafeString.
            if (base := next((one for one in _TO_BASE if one in kind.__mro__[1:]), None)) is None:
                raise
            return self.split(_TO_BASE[base](value))
        self._classes[name := self._name_of(kind)] = kind
        return json.loads(encoded), [name, json.loads(trailer_data(encoded) or b"null")]

    def _join_other(self, plain: Any, name: str, details: Any) -> Any:
        kind = self._classes[name] = self._classes.get(name) or self._class_of(name)
        trailer = b"" if details is None else trailer_of(json.dumps(details).encode())
        return result_codec(kind, self._subject).decode_result(json.dumps(plain).encode() + trailer)

    def _encode(self, value: object) -> bytes:
        return result_codec(type(value), self._subject).encode_result(value) or b"null"

    def _name_of(self, kind: type) -> str:
        return name_of(kind)

    def _class_of(self, name: str) -> type:
        if (kind := loaded_class(name)) is None:
            raise InvalidField(f"its class {name} is not loaded: import it outside the step", field="result")
        return kind

    def _split_all(self, values: Iterable[Any]) -> tuple[list[Any], list[Shape]]:
        """A shape that all the values share is listed only once."""
        pairs = [self.split(value) for value in values]
        shapes = [shape for _, shape in pairs]
        return [plain for plain, _ in pairs], shapes[:1] if all(shape == shapes[0] for shape in shapes) else shapes

    def _join_all(self, items: Iterable[Any], shapes: list[Shape]) -> list[Any]:
        return list(map(self.join, items, itertools.cycle(shapes)))
