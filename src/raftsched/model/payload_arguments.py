"""Compares the arguments in a JSON payload with the exact values of the filter `arguments`.

An argument's name is a path from the top of the payload, such as `order.items.0.sku`. The envelopes of Celery and of
`django.tasks` are removed first, so that a name means the same whichever library has sent the job.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from decimal import Decimal, InvalidOperation
from typing import Any

from raftsched.model import sliced_json

# Comparing this many items of a list counts like parsing one slice.
_ITEMS_AT_ONCE = 512
_BYTES_AT_ONCE = 65_536
_CLUE_LENGTH = 16

_NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?")
_POSITION = re.compile(r"0|[1-9][0-9]*")
_ESCAPED_ASCII = re.compile(rb"\\u00[2-7]")
_LITERALS = {"true": True, "false": False, "null": None}
_CELERY_KEYS = {"headers", "properties", "content-type"}
_DJANGO_KEYS = {"id", "args", "kwargs", "backend", "enqueued_at"}


class Value:
    """The wanted value of one argument. Raises ValueError if the text begins with a quote, but is no JSON string.

    The text `4711` equals the string "4711", and the numbers 4711 and 4711.0. The text `"4711"` equals only the string.
    """

    def __init__(self, text: str) -> None:
        self._text = text
        self._string: str = json.loads(text) if text.startswith('"') else text
        self._number = _decimal(text) if _NUMBER.fullmatch(text) else None
        if self._number is None:
            clue = next(iter(re.findall("[0-9A-Za-z]+", self._string)), "")[:_CLUE_LENGTH]
        else:
            clue = r"\.?".join("".join(map(str, self._number.as_tuple().digits)).rstrip("0")[:_CLUE_LENGTH])
        # A pattern that every spelling of the value has, unless it escapes ASCII letters or digits.
        self.clue = re.compile(clue.encode())

    def equals(self, found: object) -> bool:
        """`found` is a parsed JSON value. A number is the bytes of its text, so that it is never rounded."""
        if isinstance(found, bytes):
            return self._number is not None and _decimal(found.decode()) == self._number
        return found == self._string or (self._text in _LITERALS and found is _LITERALS[self._text])


class Arguments:
    """The conditions of one filter.

    Parsing megabytes takes long. So `on_work` is called between short pieces of work, with the number of characters
    that were parsed since its last call, and may pause.
    """

    def __init__(self, wanted: Mapping[str, str], on_work: Callable[[int], None]) -> None:
        self._wanted = {name: Value(text) for name, text in wanted.items()}
        self._on_work = on_work

    def may_be_in(self, payload: bytes) -> bool:
        """Rules out most payloads without parsing them."""
        for value in self._wanted.values():
            if not self._has(value.clue, payload):
                return self._has(_ESCAPED_ASCII, payload)
        return True

    def are_in(self, payload: bytes) -> bool:
        """Whether the payload has all the arguments. A payload that is not JSON has none."""
        if not self.may_be_in(payload):
            return False
        try:
            call = _call_of(sliced_json.parse(payload.decode("utf-8-sig"), self._on_work))
        except (ValueError, RecursionError):
            return False
        return all(any(map(value.equals, self._named(call, name))) for name, value in self._wanted.items())

    def _has(self, pattern: re.Pattern[bytes], payload: bytes) -> bool:
        for start in range(0, len(payload), _BYTES_AT_ONCE):
            if start:
                self._on_work(0)
            if pattern.search(payload, start, start + _BYTES_AT_ONCE + 2 * _CLUE_LENGTH):
                return True
        return False

    def _named(self, call: dict[str, Any], name: str) -> Iterator[object]:
        """A name that the call itself lacks may leave out `args.` or `kwargs.`."""
        path = name.split(".")
        yield from self._at(call, path)
        if path[0] not in call:
            for key, container in (("args", list), ("kwargs", dict)):
                if isinstance(call.get(key), container):
                    yield from self._at(call[key], path)

    def _at(self, value: object, path: list[str]) -> Iterator[object]:
        if not path:
            yield _without_type(value)
        elif path[0] == "*" and isinstance(value, list):
            for number, item in enumerate(value, 1):
                if not number % _ITEMS_AT_ONCE:
                    self._on_work(sliced_json.SLICE_LENGTH)
                yield from self._at(item, path[1:])
        elif isinstance(value, list):
            if _POSITION.fullmatch(path[0]) and int(path[0]) < len(value):
                yield from self._at(value[int(path[0])], path[1:])
        elif isinstance(value, dict):
            # A key may have dots itself.
            for length in range(1, len(path) + 1):
                if (key := ".".join(path[:length])) in value:
                    yield from self._at(value[key], path[length:])


def _call_of(document: object) -> dict[str, Any]:
    """Returns the arguments by name, with positional ones in `args`. See celery/messages.py and django/task_jobs.py."""
    if not isinstance(document, dict):
        return {"args": document if isinstance(document, list) else [document]}
    if document.keys() >= _CELERY_KEYS:
        match document.get("body"):
            case [args, kwargs, _] | {"args": args, "kwargs": kwargs}:
                return {"args": args, "kwargs": kwargs}
        return {}
    return {key: document[key] for key in ("args", "kwargs")} if document.keys() >= _DJANGO_KEYS else document


def _without_type(value: object) -> object:
    """Returns the usual text of a UUID, decimal, date or time that Celery has wrapped in an object."""
    match value:
        case {"__type__": "uuid", "__value__": {"hex": str(digits)}}:
            return "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))
        case {"__type__": str(), "__value__": text}:
            return text
    return value


def _decimal(text: str) -> Decimal | None:
    """Returns None if the exponent is out of range."""
    try:
        return Decimal(text)
    except InvalidOperation:
        return None
