"""Tells a misspelled key from a key with another meaning."""

import re
from collections.abc import Iterable
from itertools import takewhile
from operator import eq

# Shorter words turn into other words by one letter: send and end, notes and nodes.
_MIN_LENGTH_FOR_INSERTION = 5
_MIN_LENGTH_FOR_SUBSTITUTION = 7


def similar_keys(key: str, known: Iterable[str]) -> list[str]:
    """Returns the known keys of which `key` is a misspelling."""
    return [one for one in known if _is_misspelling(_letters(key), _letters(one))]


def _letters(key: str) -> str:
    return re.sub(r"[\s_-]", "", key[:100].lower())


def _is_misspelling(given: str, known: str) -> bool:
    """Allows a plural, two swapped letters, and in longer words one letter more, less or wrong."""
    if given.removesuffix("s") == known.removesuffix("s"):
        return True
    same, shortest = sum(takewhile(bool, map(eq, given, known))), min(len(given), len(known))
    one, other = given[same:], known[same:]
    return (
        one[1::-1] + one[2:] == other
        or (shortest >= _MIN_LENGTH_FOR_INSERTION and (one[1:] == other or one == other[1:]))
        or (shortest >= _MIN_LENGTH_FOR_SUBSTITUTION and one[1:] == other[1:])
    )
