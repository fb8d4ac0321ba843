"""Parses JSON for `apply` and `workflow create`, and refuses what `json` would let pass: duplicate keys and NaN."""

import json
import re
from typing import Any

from raftsched.cli.apply.outline import MAX_DEPTH, ParseError, check_bounds, outline_of, too_deep
from raftsched.cli.apply.raw_values import Unquoted

_WORDS = {word: Unquoted(json.dumps(word)) for word in (True, False, None)}
# Maps patterns for the text at which the parser stops to a hint for the user.
_HINTS = {
    r"/[/*]|#": "JSON has no comments; remove them, or write YAML or TOML",
    r"[^\W\d]|['‘’“”„]": "write keys and text in straight double quotes; YAML needs a file named *.yaml",
}


def parse(text: str, *, is_typed: bool, max_depth: int = MAX_DEPTH) -> Any:
    """Parses a JSON text. Raises ParseError, also for a key that has two different values in one object.

    With `is_typed`, numbers, booleans and null become Python values. Otherwise they become Unquoted, a string that its
    field converts later. So a label or a name may be written as a number, and still be read as text.
    """

    def table(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        found: dict[str, Any] = {}
        for key, given in pairs:
            value = _WORDS[given] if not is_typed and (given is None or isinstance(given, bool)) else given
            if found.setdefault(key, value) is not value and found[key] != value:
                raise ParseError(f"the key {key[:60]!r} has two values in one object; remove one")
        return found

    number = None if is_typed else Unquoted
    try:
        value = json.loads(text, object_pairs_hook=table, parse_constant=_refuse, parse_int=number, parse_float=number)
    except json.JSONDecodeError as error:
        raise ParseError(f"not JSON: {error.msg.removesuffix(' at')}{_hint(error)}", error.lineno) from None
    except RecursionError:
        raise too_deep(max_depth) from None
    check_bounds(outline_of(value), max_depth)
    return value


def _hint(error: json.JSONDecodeError) -> str:
    rest = error.doc[error.pos : error.pos + 2]
    if rest.startswith(("]", "}")) and error.doc[: error.pos].rstrip().endswith(","):
        return "; remove the comma before the closing bracket"
    if "delimiter" in error.msg and not rest.startswith(("/", "#")):
        return ""
    return next((f"; {words}" for mistake, words in _HINTS.items() if re.match(mistake, rest)), "")


def _refuse(constant: str) -> None:
    raise ParseError(f"not JSON: {constant} is not a JSON number")
