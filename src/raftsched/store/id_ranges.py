"""Fast helpers for ranges of consecutive ids, which avoid a Python operation for each id."""

from collections.abc import Iterable

from raftsched.store import id_columns

_LAST_BYTE_EACH = id_columns.split(bytes(range(256)), 1)


def consecutive_keys(key: bytes, count: int) -> list[bytes]:
    """Returns `count` consecutive keys, starting at `key`. They must differ only in their last byte."""
    start, first = key[:-1], key[-1]
    return [start + last for last in _LAST_BYTE_EACH[first : first + count]]


def ranges_in(ids: Iterable[int]) -> list[tuple[int, int]]:
    """Returns (first, count) for each run of consecutive ids, in the given order."""
    found: list[tuple[int, int]] = []
    start = end = -1
    for number in ids:
        if number != end:
            if end != start:
                found.append((start, end - start))
            start = number
        end = number + 1
    if end != start:
        found.append((start, end - start))
    return found
