"""Parses JSON in slices, because `json.loads` would hold the GIL for up to a second on a payload of megabytes.

A number is returned as the bytes of its text, so that it is never rounded.
"""

import json
import re
from collections.abc import Callable
from typing import Any

SLICE_LENGTH = 8_192
# Members that are nested more deeply are parsed one by one.
_DEPTH = 12
# Such a single member counts as a slice of this length.
_MEMBER_LENGTH = 64

_decoder = json.JSONDecoder(parse_int=str.encode, parse_float=str.encode)
_STRING = r'"[^"\\]*+(?:\\.[^"\\]*+)*"'
_BLANKS = re.compile(r"[ \t\r\n]*")


def _container_pattern(depth: int) -> str:
    inner = f"|{_container_pattern(depth - 1)}" if depth else ""
    return rf'[\[{{](?:[^"\[\]{{}}]++|{_STRING}{inner})*[\]}}]'


# Whole members of an array or an object, each with its comma. The pattern only finds their end, and checks nothing.
_MEMBERS = re.compile(rf'(?:(?:[^"\[\]{{}},]++|{_STRING}|{_container_pattern(_DEPTH)})+,)+')


def parse(text: str, on_slice: Callable[[int], None]) -> object:
    """Calls `on_slice` with the length of each slice. Raises ValueError, or RecursionError for very deep nesting."""
    if len(text) <= SLICE_LENGTH:
        on_slice(len(text))
        return _decoder.decode(text)
    value, end = _value(text, 0, on_slice)
    if end < len(text):
        raise ValueError("there is text after the JSON value")
    return value


def _value(text: str, start: int, on_slice: Callable[[int], None]) -> tuple[Any, int]:
    """Returns the value, and the position after it and its blanks."""
    at = _after_blanks(text, start)
    if text.startswith(("[", "{"), at):
        value, at = _container(text, at, on_slice)
    else:
        value, at = _decoder.raw_decode(text, at)
    return value, _after_blanks(text, at)


def _container(text: str, start: int, on_slice: Callable[[int], None]) -> tuple[object, int]:
    is_list = text[start] == "["
    found: Any = [] if is_list else {}
    closer, add = ("]", found.extend) if is_list else ("}", found.update)
    if text.startswith(closer, at := _after_blanks(text, start + 1)):
        return found, at + 1
    while True:
        while members := _MEMBERS.match(text, _after_blanks(text, at), at + SLICE_LENGTH):
            add(_decoder.decode(text[start] + members[0][:-1] + closer))
            on_slice(members.end() - at)
            at = members.end()
        # The next member is the last one, or is too long or too deep for a slice.
        on_slice(_MEMBER_LENGTH)
        first, at = _value(text, at, on_slice)
        if is_list:
            found.append(first)
        elif isinstance(first, str) and text.startswith(":", at):
            found[first], at = _value(text, at + 1, on_slice)
        else:
            raise ValueError("a member of an object has no name")
        if text.startswith(closer, at):
            return found, at + 1
        if not text.startswith(",", at):
            raise ValueError("a comma is missing")
        at += 1


def _after_blanks(text: str, at: int) -> int:
    found = _BLANKS.match(text, at)
    return found.end() if found else at
