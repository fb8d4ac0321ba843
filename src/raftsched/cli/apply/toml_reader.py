"""Parses TOML for `apply`.

tomllib neither records line numbers nor limits sizes, so `outline` scans the text separately with a small tokenizer.
"""

import re
import tomllib
from collections.abc import Iterator
from itertools import islice
from typing import Any

from raftsched.cli.apply.outline import MAX_DEPTH, LimitExceeded, Outline, ParseError, with_lines

# tomllib needs almost a kilobyte for each table that a header or a dotted key names.
MAX_TABLES = 500_000

_PART = re.compile(r"""[\w:+-]++|"(?:[^"\\\n]++|\\.)*+"?|'[^'\n]*+'?""")
_LONG_STRING = r'''"""(?:[^"\\]++|\\[\s\S]|"(?!""))*+"{0,5}''' + r"""|'''(?:[^']++|'(?!''))*+'{0,5}"""
_TOKEN = re.compile(
    rf"(?P<comments>(?:#[^\n]*+\s*+)++)|{_LONG_STRING}|[][{{}}]"
    rf"|(?P<word>(?:{_PART.pattern})(?:[ \t]*+\.[ \t]*+(?:{_PART.pattern}))*+)(?P<key>[ \t]*+=)?"
)
# Matches the value of a key if it is a number, a boolean or a time. It passes over comments and strings.
_BARE_VALUE = re.compile(
    rf"""#[^\n]*+|{_LONG_STRING}|"(?:[^"\\\n]++|\\.)*+"|'[^'\n]*+'|=[ \t]*+(?P<bare>[\w:.+-]++(?: \d[\w:.+-]*+)?)"""
)
_FIRST_LINES = re.compile(r"""^(\[[\w"'. -]+\]\s*$|[\w"'.-]+\s*=)""", re.MULTILINE)
# Maps patterns for the start of tomllib's error messages to a hint for the user.
_HINTS = {
    "Invalid value|Expected newline|Unclosed (array|inline)": 'text and durations need straight quotes, as in "5m"',
    "Cannot (overwrite|declare|redefine|mutate)|Duplicate": "a key or a table may appear only once",
    "Unescaped|Invalid hex": "put text with a backslash in single quotes",
    "Expected '='": "write a setting as key = value",
}


def looks_like_toml(text: str) -> bool:
    return _FIRST_LINES.search(text) is not None


def outline(text: str) -> Outline:
    """Yields the key path and line of each value. Raises LimitExceeded if there are more than MAX_TABLES tables.

    A key path lists the keys and list indexes that lead to the value, such as ["jobs", "nightly", "exclude", 2].
    """
    key_path: list[str | int] = []
    # A stack of key path lengths: first that of the current [table] header, then one for each open bracket.
    depths = [0]
    tables, previous = 0, ""
    yield key_path, 1
    for token, line in with_lines(_TOKEN, text):
        if token.lastgroup == "comments":
            continue
        sign, is_header = text[token.start()], previous == "header"
        follows_key, previous = previous == "key", token.lastgroup or ""
        if sign in "]}":
            del key_path[depths.pop() if len(depths) > 1 else len(key_path) :]
        elif sign == "[" and len(depths) == 1 and not follows_key:
            previous = "header"
        elif token["word"] and (is_header or token["key"]):
            parts = [part[0].strip("\"'") for part in islice(_PART.finditer(token["word"]), MAX_DEPTH + 1)]
            if is_header:
                depths = [len(parts)]
            for rest in _enter_key(key_path, 0 if is_header else depths[-1], parts):
                tables += is_header or rest > 0
                yield key_path, line
            if tables > MAX_TABLES:
                raise LimitExceeded(f"the file names more than {MAX_TABLES:,} tables, the limit; split it", line)
        else:
            if key_path and isinstance(key_path[-1], int):
                key_path[-1] += 1
            if not follows_key and len(depths) > 1:
                yield key_path, line
            if sign in "[{":
                depths.append(len(key_path))
                key_path.append(-1 if sign == "[" else "")


def _enter_key(key_path: list[str | int], depth: int, parts: list[str]) -> Iterator[int]:
    """Rewrites `key_path` from index `depth` on to the dotted key `parts`, one part at a time.

    It pauses by yielding after each part that changes the path, and after the last part, so that the caller can report
    the tables that a key such as `a.b.c` implies. The yielded value is the number of parts that remain.
    """
    for number, part in enumerate(parts):
        rest = len(parts) - number - 1
        if not rest or key_path[depth + number : depth + number + 1] != [part]:
            key_path[depth + number :] = [part]
            yield rest


def documents(text: str) -> Iterator[Any]:
    """Yields the text's single document. Raises ParseError."""
    try:
        yield tomllib.loads(text)
    except ValueError as error:
        line = re.search(r"at line (\d+)", str(error))
        advice = next((f"; {words}" for cause, words in _HINTS.items() if re.match(cause, str(error))), "")
        raise ParseError(f"not TOML: {error}{advice}", int(line[1]) if line else 0) from None


def as_written(text: str) -> Any:
    """Parses valid TOML again, with each key's number, boolean or time as the string that spells it: "0o22"."""
    return tomllib.loads(_BARE_VALUE.sub(lambda found: f'="{found["bare"]}"' if found["bare"] else found[0], text))
