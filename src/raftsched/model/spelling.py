"""Detects misspelled keys in job files and JSON requests, for "did you mean" hints."""

import re
from collections.abc import Iterable
from itertools import takewhile
from operator import eq

# The minimum lengths at which an added or a changed letter counts as a typo. In shorter words, one letter often makes a
# different word: send and end, notes and nodes.
_MIN_LENGTH_FOR_INSERTION = 5
_MIN_LENGTH_FOR_SUBSTITUTION = 7


def similar_keys(key: str, known: Iterable[str]) -> list[str]:
    """Returns the known keys of which `key` is a misspelling."""
    return [one for one in known if _is_misspelling(_letters(key), _letters(one))]


def _letters(key: str) -> str:
    return re.sub(r"[\s_-]", "", key[:100].lower())


def _is_misspelling(given: str, known: str) -> bool:
    """Whether the words differ only by a plural or two swapped letters, or in longer words by any one letter."""
    if given.removesuffix("s") == known.removesuffix("s"):
        return True
    same, shortest = sum(takewhile(bool, map(eq, given, known))), min(len(given), len(known))
    one, other = given[same:], known[same:]
    return (
        one[1::-1] + one[2:] == other
        or (shortest >= _MIN_LENGTH_FOR_INSERTION and (one[1:] == other or one == other[1:]))
        or (shortest >= _MIN_LENGTH_FOR_SUBSTITUTION and one[1:] == other[1:])
    )
