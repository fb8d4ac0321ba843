"""The outline of a file: the place and line of each value. It bounds a file before parsing, and locates errors after.

Each format's reader yields the outline without keeping any value, so a huge file costs no memory.
"""

import codecs
import json
import re
from collections.abc import Callable, Iterator

# The keys and list positions that lead to a value.
Place = tuple[str | int, ...]
# Each value's place and line, in the file's order. A document begins with an empty place. The list is reused.
Outline = Iterator[tuple[list[str | int], int]]

MAX_DEPTH = 64
# One command takes 100,000 resources, and a payload of 256 KiB has room for 131,072 items.
MAX_ENTRIES = 200_000
MAX_VALUES = 2_500_000
# The text of a smaller file needs little memory, even at four bytes a character.
_LARGE_BYTES = 8 << 20
_TO_ASCII = bytes(range(128)) + b"x" * 128


class Unreadable(ValueError):
    """A file is not in its format, or is past a bound. `line` is 0 if it is not known."""

    def __init__(self, message: str, line: int = 0) -> None:
        super().__init__(message)
        self.line = line


class PastBound(Unreadable):
    """A file holds too many values, or nests them too deeply."""


def check_undecoded(content: bytes, check: Callable[[str], object]) -> None:
    """Lets `check` raise PastBound before a large file is decoded, since one emoji makes a text four times as large.

    `check` gets a text of the same structure, with a letter for each byte beyond ASCII.
    """
    if len(content) < _LARGE_BYTES or content.isascii() or b"\0" in content:
        return
    try:
        check(content.removeprefix(codecs.BOM_UTF8).translate(_TO_ASCII).decode("ascii"))
    except PastBound:
        raise
    except Unreadable:
        # Only the real text can name other faults rightly.
        return


def refuse_fence(text: str) -> None:
    """Raises Unreadable for a text that was copied from Markdown with the lines around it."""
    if re.match(r"\s*+(```|~~~)", text):
        raise Unreadable("the file begins with a fence of Markdown; remove that line and the closing one")


def check_bounds(outline: Outline, max_depth: int = MAX_DEPTH) -> None:
    """Raises PastBound at the first value that is past a bound."""
    entries = [0] * (max_depth + 2)
    for number, (place, line) in enumerate(outline):
        depth = len(place)
        if depth > max_depth:
            raise PastBound(f"values are nested more than {max_depth} deep, the limit", line)
        entries[depth] += 1
        entries[depth + 1] = 0
        if entries[depth] > MAX_ENTRIES:
            raise PastBound(f"a list or table has more than {MAX_ENTRIES:,} entries, the limit", line)
        if number >= MAX_VALUES:
            raise PastBound(f"the file has more than {MAX_VALUES:,} values, the limit; split it", line)


def line_of(outline: Outline, document: int, wanted: Place) -> int:
    """The line of a value in the document of this number, or of the nearest table around it; else 0."""
    found, depth = 0, 0
    for place, line in outline:
        document -= not place
        if document == -1 and depth < len(place) and tuple(place) == wanted[: len(place)]:
            found, depth = line, len(place)
        if document < -1 or depth == len(wanted):
            break
    return found


def with_lines(tokens: re.Pattern[str], text: str) -> Iterator[tuple[re.Match[str], int]]:
    """Each token of the text, with the line on which it begins."""
    line, position = 1, 0
    for token in tokens.finditer(text):
        line += text.count("\n", position, position := token.start())
        yield token, line


def path_of(place: Place) -> str:
    """A place as people read it, such as `jobs."a.b".exclude[2]`."""
    return "".join(map(_step, place)).removeprefix(".")


def _step(key: str | int) -> str:
    if isinstance(key, int):
        return f"[{key}]"
    return "." + (key if re.fullmatch(r"[\w-]{1,200}", key) else json.dumps(key[:200], ensure_ascii=False))
