"""Reads and writes JSON strictly, within bounds, and without changing the digits of a payload's numbers."""

import json
from collections import Counter
from dataclasses import dataclass
from typing import Any, NoReturn

MAX_DEPTH = 200
_COUNTED_AT_ONCE_BYTES = 1 << 16


@dataclass(frozen=True, slots=True)
class Verbatim:
    """JSON text that is written unchanged. `parse` returns one for a number that a float would alter, such as 19.90."""

    text: str


def parse(data: bytes) -> Any:
    """Parses JSON. Raises ValueError with a phrase that says why the data is not acceptable."""
    too_deep = ValueError(f"nested more than {MAX_DEPTH} levels deep")
    try:
        value = _DECODER.decode(data.decode())
    except RecursionError:
        raise too_deep from None
    except UnicodeDecodeError as error:
        raise ValueError(f"byte {error.start} is not UTF-8") from None
    if data.count(b"[") + data.count(b"{") > MAX_DEPTH and _depth(value) > MAX_DEPTH:
        raise too_deep
    return value


def has_more_values(data: bytes, most: int) -> bool:
    """Whether the JSON has more than `most` values.

    It estimates them by counting commas and opening brackets outside strings, without parsing.
    """
    count, in_string, escape = 0, 0, b""
    for start in range(0, len(data), _COUNTED_AT_ONCE_BYTES):
        piece = (escape + data[start : start + _COUNTED_AT_ONCE_BYTES]).replace(b"\\\\", b"")
        escape = b"\\" if piece.endswith(b"\\") else b""
        parts = piece.replace(b'\\"', b"").split(b'"')
        count += sum(map(b"".join(parts[in_string::2]).count, (b",", b"[", b"{")))
        if count > most:
            return True
        in_string = (in_string + len(parts) - 1) % 2
    return False


def serialize(value: Any, *, split_depth: int = 0) -> bytes:
    """Returns compact JSON in UTF-8.

    The standard encoder holds the GIL for a whole call. So lists and objects down to the nesting depth `split_depth`
    are encoded item by item, which lets other threads run in between.
    """
    # A lone surrogate is written as the escape sequence that it was parsed from.
    return _text(value, split_depth).encode(errors="backslashreplace")


def _text(value: Any, split_depth: int) -> str:
    if isinstance(value, Verbatim):
        return value.text
    if not isinstance(value, dict | list):
        return _ENCODER.encode(value)
    if not split_depth:
        try:
            return _ENCODER.encode(value)
        except TypeError:
            # The value contains a Verbatim, which the standard encoder cannot write, so every level is encoded by hand.
            split_depth = 2 * MAX_DEPTH
    if isinstance(value, list):
        return "[" + ",".join([_text(item, split_depth - 1) for item in value]) + "]"
    return "{" + ",".join([f"{_text(key, 0)}:{_text(item, split_depth - 1)}" for key, item in value.items()]) + "}"


def _depth(value: Any) -> int:
    depth, layer = 0, [value]
    while containers := [one for one in layer if isinstance(one, (dict, list))]:
        depth += 1
        layer = [item for one in containers for item in (one.values() if isinstance(one, dict) else one)]
    return depth


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) < len(pairs):
        ((key, _),) = Counter(key for key, _ in pairs).most_common(1)
        raise ValueError(f"the key {key[:60]!r} comes twice in one object")
    return members


def _fraction(text: str) -> float | Verbatim:
    return number if repr(number := float(text)) == text else Verbatim(text)


def _whole(text: str) -> int | Verbatim:
    # Very long integers stay text, because converting them takes quadratic time.
    return int(text) if len(text) <= 40 else Verbatim(text)


def _constant(text: str) -> NoReturn:
    raise ValueError(f"JSON has no {text}")


# The hooks are Python functions, and the interpreter can switch threads while one runs. A long parse on a thread
# therefore does not hold the GIL throughout, and does not block the event loop.
_DECODER = json.JSONDecoder(
    object_pairs_hook=_object, parse_float=_fraction, parse_int=_whole, parse_constant=_constant
)
_ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), check_circular=False)
