"""Finds, joins and packs the runs of consecutive ids in which levels 1 to 3 store executions."""

import re
from collections.abc import Iterable, Sequence
from itertools import repeat
from operator import eq, sub

from raftsched.store import keys

# The number of ids that differ only in their last byte.
_PAGE = 256
_LAST_BYTES = bytes(range(_PAGE))


def column_of(first: int, count: int) -> bytes:
    """Returns the packed column of `count` consecutive ids, starting at `first`."""
    if count == 1:
        return keys.pack_id(first)
    pages = []
    while count:
        low = first % _PAGE
        size = min(count, _PAGE - low)
        page = bytearray(keys.pack_id(first) * size)
        page[keys.ID_BYTES - 1 :: keys.ID_BYTES] = _LAST_BYTES[low : low + size]
        pages.append(page)
        first, count = first + size, count - size
    return b"".join(pages)


def adjoining(ranges: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Merges each (first, end) range with the next one, if that begins where it ends."""
    found: list[tuple[int, int]] = []
    start = stop = 0
    for first, end in ranges:
        if first != stop:
            if start < stop:
                found.append((start, stop))
            start = first
        stop = end
    return [*found, (start, stop)] if start < stop else found


def stretches(ids: Sequence[int], fewest: int) -> list[tuple[int, int]]:
    """Returns (start, stop) for each slice of `ids` that is a run of at least `fewest` consecutive ids.

    No id may occur twice in `ids`.
    """
    if len(ids) < fewest:
        return []
    if isinstance(ids, range) or (ids[-1] - ids[0] + 1 == len(ids) and sorted(ids) == list(ids)):
        return [(0, len(ids))]
    follows = bytes(map(eq, map(sub, ids[1:], ids), repeat(1)))
    return [(found.start(), found.end() + 1) for found in re.finditer(b"\1{%d,}" % (fewest - 1), follows)]
