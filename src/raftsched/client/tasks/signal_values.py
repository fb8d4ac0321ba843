"""Encodes a signal's value that is not plain JSON, such as a dataclass, by the rules for a task's argument.

A signal has no annotation, so the value's own classes take its place. The stored JSON names none of them, and any SDK
can read it.
"""

import functools
from collections.abc import Iterable
from typing import Any

from raftsched.client.errors import InvalidField
from raftsched.client.messages.results import JsonResult
from raftsched.client.messages.trailers import trailer_data, trailer_of, without_trailer
from raftsched.client.tasks.codec import Codec

_BEFORE, _AFTER = b'{"value":', b"}"


def encode_typed(value: object) -> JsonResult:
    """Raises InvalidField for a value that its type could not read back."""
    try:
        encoded = _codec(_annotation_of(value)).encode_arguments((value,), {})
    except InvalidField as error:
        advice = "A signal has no annotation, so put values of different types into a dataclass or a model"
        raise InvalidField(f"{error.message}. {advice}", field="value") from None
    except RecursionError:
        raise InvalidField("contains itself, or is nested too deeply", field="value") from None
    traits = trailer_data(encoded)
    return JsonResult(_value_in(without_trailer(encoded)) + (traits and trailer_of(_value_in(traits))))


def _value_in(arguments: bytes) -> bytes:
    return arguments[len(_BEFORE) : -len(_AFTER)]


def _annotation_of(value: Any) -> Any:
    kind: Any = type(value)
    if kind is dict:
        return kind[_shared_annotation(value), _shared_annotation(value.values())]
    if kind is tuple:
        return kind[_shared_annotation(value), ...]
    return kind[_shared_annotation(value)] if kind in (list, set, frozenset) else kind


def _shared_annotation(values: Iterable[Any]) -> Any:
    annotations = set(map(_annotation_of, values))
    return annotations.pop() if len(annotations) == 1 else Any


@functools.lru_cache(maxsize=256)
def _codec(annotation: Any) -> Codec:
    def signal(value: object) -> None: ...

    signal.__annotations__ = {"value": annotation}
    # The receiver decides whether a part comes back as plain JSON, so there is nothing to warn the sender of.
    return Codec(signal, "a signal", warns=False)
