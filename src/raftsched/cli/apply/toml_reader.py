"""Parses TOML for `apply`, and adds hints to tomllib's errors."""

import re
import tomllib
from typing import Any

from raftsched.cli.apply.outline import MAX_DEPTH, ParseError, check_bounds, outline_of, too_deep

# tomllib's time and memory grow with the square of a dotted key's length, so a key that is too deep is refused first.
_DEEP_KEY = re.compile(rf"""^[ \t[]*+(?:(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+\.[ \t]*+){{{MAX_DEPTH}}}""", re.M)
_LONG_STRING = r'''"""(?:[^"\\]++|\\[\s\S]|"(?!""))*+"{0,5}''' + r"""|'''(?:[^']++|'(?!''))*+'{0,5}"""
# Matches the value of a key if it is a number, a boolean or a time. It passes over comments and strings.
_BARE_VALUE = re.compile(
    rf"""#[^\n]*+|{_LONG_STRING}|"(?:[^"\\\n]++|\\.)*+"|'[^'\n]*+'|=[ \t]*+(?P<bare>[\w:.+-]++(?: \d[\w:.+-]*+)?)"""
)
# Maps patterns for the start of tomllib's error messages to a hint for the user.
_HINTS = {
    "Invalid value|Expected newline|Unclosed (array|inline)": 'text and durations need straight quotes, as in "5m"',
    "Cannot (overwrite|declare|redefine|mutate)|Duplicate": "a key or a table may appear only once",
    "Unescaped|Invalid hex": "put text with a backslash in single quotes",
    "Expected '='": "write a setting as key = value",
}


def parse(text: str) -> dict[str, Any]:
    """Parses a TOML text. Raises ParseError."""
    if _DEEP_KEY.search(text):
        raise too_deep()
    try:
        document = tomllib.loads(text)
    except RecursionError:
        raise too_deep() from None
    except ValueError as error:
        line = re.search(r"at line (\d+)", str(error))
        advice = next((f"; {words}" for cause, words in _HINTS.items() if re.match(cause, str(error))), "")
        raise ParseError(f"not TOML: {error}{advice}", int(line[1]) if line else 0) from None
    check_bounds(outline_of(document))
    return document


def as_written(text: str) -> Any:
    """Parses valid TOML again, with each key's number, boolean or time as the string that spells it: "0o22".

    tomllib has no hook for integers, and a shell variable `UMASK = 0o22` must not silently become "18".
    """
    return tomllib.loads(_BARE_VALUE.sub(lambda found: f'="{found["bare"]}"' if found["bare"] else found[0], text))
