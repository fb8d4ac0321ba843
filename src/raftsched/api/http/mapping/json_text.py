"""Reads and writes JSON strictly, within bounds, and without changing the digits of a payload's numbers."""

import json
from collections import Counter
from dataclasses import dataclass
from typing import Any, NoReturn

MAX_DEPTH = 200
_COUNTED_AT_ONCE_BYTES = 1 << 16


@dataclass(frozen=True, slots=True)
class Verbatim:
    """JSON that is written as it stands. `parse` returns one for a number that a float would change, such as 19.90."""

    text: str


def parse(data: bytes) -> Any:
    """Raises ValueError with a phrase that says why the data is not acceptable."""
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
    """Counts the commas and opening brackets outside strings, without building any value."""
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
    """Returns compact UTF-8. Other threads get a turn between the values down to `split_depth`."""
    # A lone surrogate becomes the escape that it was read from.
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
            # The value holds a Verbatim, which the library cannot write.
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
    # Converting digits takes quadratic time.
    return int(text) if len(text) <= 40 else Verbatim(text)


def _constant(text: str) -> NoReturn:
    raise ValueError(f"JSON has no {text}")


# The hooks are Python functions, so a long parse on a thread lets the event loop run.
_DECODER = json.JSONDecoder(
    object_pairs_hook=_object, parse_float=_fraction, parse_int=_whole, parse_constant=_constant
)
_ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), check_circular=False)
