"""Works with a file's outline: the key path and line number of each value, without the values themselves.

The outline serves to enforce size limits, and after an error to find the line of a key. Only YAML's has line numbers.
"""

import json
import re
from collections.abc import Iterator
from typing import Any

# The keys and list indexes that lead from a document's root to a value, such as ("jobs", "nightly", "exclude", 2).
KeyPath = tuple[str | int, ...]
# The key path and line of each value, in file order. An empty path starts a document. Readers mutate the same list
# between items, so a consumer must copy a path to keep it.
Outline = Iterator[tuple[list[str | int], int]]

MAX_DEPTH = 64
# The limit on the entries of one list or table. It must allow the 100,000 jobs that one `apply` may declare, and a
# payload of 256 KiB that is a list of 131,072 one-digit numbers. A longer list must be given as text.
MAX_ENTRIES = 200_000
MAX_VALUES = 2_500_000


class ParseError(ValueError):
    """A file is malformed or exceeds a limit. `line` is 0 if the line is unknown."""

    def __init__(self, message: str, line: int = 0) -> None:
        super().__init__(message)
        self.line = line


class LimitExceeded(ParseError):
    """A file has too many values, or nests them too deeply."""


def too_deep(max_depth: int = MAX_DEPTH, line: int = 0) -> LimitExceeded:
    return LimitExceeded(f"values are nested more than {max_depth} deep, the limit", line)


def outline_of(document: Any) -> Outline:
    """Yields the outline of parsed dicts and lists, with 0 for each line."""
    key_path: list[str | int] = []
    yield key_path, 0
    open_entries = [_entries(document)]
    while open_entries:
        for key, value in open_entries[-1]:
            key_path[len(open_entries) - 1 :] = [key]
            yield key_path, 0
            if isinstance(value, dict | list):
                open_entries.append(_entries(value))
                break
        else:
            open_entries.pop()


def _entries(value: Any) -> Iterator[tuple[str | int, Any]]:
    return iter(value.items()) if isinstance(value, dict) else enumerate(value if isinstance(value, list) else ())


def refuse_fence(text: str) -> None:
    """Raises ParseError if the text starts with a Markdown code fence, which was probably pasted with it."""
    if re.match(r"\s*+(```|~~~)", text):
        raise ParseError("the file begins with a Markdown code fence; remove that line and the closing one")


def check_bounds(outline: Outline, max_depth: int = MAX_DEPTH) -> None:
    """Raises LimitExceeded at the first value that exceeds `max_depth`, MAX_ENTRIES or MAX_VALUES."""
    entries = [0] * (max_depth + 2)
    for number, (key_path, line) in enumerate(outline):
        depth = len(key_path)
        if depth > max_depth:
            raise too_deep(max_depth, line)
        entries[depth] += 1
        entries[depth + 1] = 0
        if entries[depth] > MAX_ENTRIES:
            raise LimitExceeded(f"a list or table has more than {MAX_ENTRIES:,} entries, the limit", line)
        if number >= MAX_VALUES:
            raise LimitExceeded(f"the file has more than {MAX_VALUES:,} values, the limit; split it", line)


def line_of(outline: Outline, document: int, wanted: KeyPath) -> int:
    """Returns the line of the value at `wanted` in the document with index `document`.

    If the value is missing, returns the line of its nearest enclosing table, or 0 if there is none.
    """
    found, depth = 0, 0
    for key_path, line in outline:
        document -= not key_path
        if document == -1 and depth < len(key_path) and tuple(key_path) == wanted[: len(key_path)]:
            found, depth = line, len(key_path)
        if document < -1 or depth == len(wanted):
            break
    return found


def path_of(key_path: KeyPath) -> str:
    """Formats a key path for messages, such as `jobs."a.b".exclude[2]`."""
    return "".join(map(_step, key_path)).removeprefix(".")


def _step(key: str | int) -> str:
    if isinstance(key, int):
        return f"[{key}]"
    return "." + (key if re.fullmatch(r"[\w-]{1,200}", key) else json.dumps(key[:200], ensure_ascii=False))
