"""Advice on a key that a table does not know. A key is suggested only if the given one is a misspelling of it."""

import re
from collections.abc import Collection, Mapping
from itertools import takewhile
from operator import eq

# Shorter words turn into other words by one letter: send and end, notes and nodes.
_SHORTEST_TO_GROW = 5
_SHORTEST_TO_DIFFER = 7


def about_unknown_key(key: str, known: Mapping[str, Collection[str]], given: Collection[str]) -> str:
    """`known` holds the table's keys, each with the keys of the table below it."""
    if meant := [one for one in known if one not in given and _is_misspelling(_letters(key), _letters(one))]:
        return f"did you mean {' or '.join(meant)}?"
    if len(homes := [one for one, inner in known.items() if key in inner]) == 1:
        return f"move it into {homes[0]}"
    return f"the keys are {', '.join(sorted(known))}"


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
        or (shortest >= _SHORTEST_TO_GROW and (one[1:] == other or one == other[1:]))
        or (shortest >= _SHORTEST_TO_DIFFER and one[1:] == other[1:])
    )
