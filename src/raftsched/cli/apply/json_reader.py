"""Parses JSON for `apply` and `workflow create`.

Comments and trailing commas are allowed, as in the settings files of many editors.
"""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from raftsched.cli.apply.outline import Outline, ParseError, with_lines
from raftsched.cli.apply.raw_values import Unquoted

_STRING = r'"(?:[^"\\\n]++|\\.)*+"?'
_COMMENTS = r"(?:(?:(?://|#)[^\n]*+|/\*(?:[^*]++|\*(?!/))*+\*?/?)\s*+)++"
_TOKEN = re.compile(rf'(?P<string>{_STRING})(?P<key>\s*+:)?|(?P<comments>{_COMMENTS})|[][{{}}]|[^][{{}}\s,:"/#]++')
_EXTRAS = re.compile(rf"{_STRING}|(?P<extra>{_COMMENTS}|,(?=\s*+(?:{_COMMENTS})?[]}}]))")
_OPENING = re.compile(rf'\s*+(?:{_COMMENTS})?\{{\s*+(?:{_COMMENTS})?"')
_OPENING_BRACKET = re.compile(rf"\s*+(?:{_COMMENTS})?[{{[]")
_WORDS = {word: Unquoted(json.dumps(word)) for word in (True, False, None)}


def looks_like_json(text: str) -> bool:
    return _OPENING.match(text) is not None


def opens_with_bracket(text: str) -> bool:
    """Whether the text begins with { or [, after any comments. Such a text is meant as JSON, even if it is invalid."""
    return _OPENING_BRACKET.match(text) is not None


def outline(text: str) -> Outline:
    """Yields the key path and line of each value, without parsing the values.

    A key path lists the keys and list indexes that lead to the value.
    """
    key_path: list[str | int] = []
    follows_key = False
    for token, line in with_lines(_TOKEN, text):
        if token.lastgroup == "comments":
            continue
        sign = text[token.start()]
        if sign in "]}":
            del key_path[-1:]
        elif token.lastgroup == "key" and key_path:
            key_path[-1] = token["string"][1:-1]
            yield key_path, line
        else:
            if key_path and isinstance(key_path[-1], int):
                key_path[-1] += 1
            if not follows_key:
                yield key_path, line
            if sign in "[{":
                key_path.append(-1 if sign == "[" else "")
        follows_key = token.lastgroup == "key"


def documents(text: str) -> Iterator[Any]:
    """Yields the text's single document, unless the text is blank. Raises ParseError.

    Numbers, booleans and null are returned as Unquoted, a string that its field converts later. So a label or a name
    may be written as a number, and still be read as text.
    """
    if text.strip():
        yield parse(text, is_typed=False)


def parse(text: str, *, is_typed: bool) -> Any:
    """Parses a JSON text. Raises ParseError, also for a key that has two different values in one object.

    With `is_typed`, numbers, booleans and null become Python values. Otherwise they become Unquoted text.
    """

    def table(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        found: dict[str, Any] = {}
        for key, given in pairs:
            value = _WORDS[given] if not is_typed and (given is None or isinstance(given, bool)) else given
            if found.setdefault(key, value) is not value and found[key] != value:
                raise ParseError(
                    f"the key {key[:60]!r} has two values in one object; remove one", _duplicate_key_line(text, key)
                )
        return found

    number = None if is_typed else Unquoted
    decoder = json.JSONDecoder(object_pairs_hook=table, parse_constant=_refuse, parse_int=number, parse_float=number)
    with suppress(json.JSONDecodeError):
        return decoder.decode(text)
    try:
        return decoder.decode(_EXTRAS.sub(_blank, text))
    except json.JSONDecodeError as error:
        advice = "; write keys and text in straight double quotes" if _lacks_quotes(error) else ""
        raise ParseError(f"not JSON: {error.msg.removesuffix(' at')}{advice}", error.lineno) from None


def _blank(found: re.Match[str]) -> str:
    """Replaces a comment or trailing comma by white space that keeps the line numbers. Strings are left unchanged."""
    return " " + "\n" * found[0].count("\n") if found["extra"] else found[0]


def _lacks_quotes(error: json.JSONDecodeError) -> bool:
    return "delimiter" not in error.msg and re.match(r"[^\W\d]|['‘’“”„]", error.doc[error.pos :][:1]) is not None


def _refuse(constant: str) -> None:
    raise ParseError(f"not JSON: {constant} is not a JSON number")


def _duplicate_key_line(text: str, key: str) -> int:
    """Returns the first line on which `key` occurs for the second time in one object, or 0."""
    seen = set()
    for key_path, line in outline(text):
        if key_path and key_path[-1] == key:
            if tuple(key_path) in seen:
                return line
            seen.add(tuple(key_path))
    return 0
