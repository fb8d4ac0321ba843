"""NumPy helpers for the code that handles many jobs or executions at once.

Replicas must agree to the byte on every platform and NumPy version. Array code therefore keeps these rules:

* It computes with signed 64-bit integers only. NumPy turns a mix of signed and unsigned 64-bit integers into floats,
  and the width of a result with narrower operands differs between versions.
* A stored dtype states its width and its byte order. `np.concatenate` and arithmetic return the platform's byte order,
  so an array is converted to its stored dtype right before `tobytes`.
* A sort whose keys may be equal is stable.

The hot path tests a mask with `True in mask.tobytes()` or `False in mask.tobytes()`. For a short array,
`np.count_nonzero` takes several times as long, and `any` and `all` longer still.
"""

from array import array
from collections.abc import Iterator, Sequence, Sized
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

Ints = NDArray[np.int64]
Mask = NDArray[np.bool_]
# An array with a structured dtype.
Records = NDArray[Any]

# The stored form of ids and times. All of them are below 2 ** 63, so the bytes equal those of `keys.pack_id`.
STORED_INT = np.dtype(">i8")
_KEY = np.dtype("V8")
# Up to this many values, Python counts faster than NumPy.
_FEW_VALUES = 64
# Up to this many records, comparing them as strings is the fastest way to sort them.
FEW_RECORDS = 256


def ints(values: Sequence[int] | NDArray[Any]) -> Ints:
    return np.asarray(values, np.int64)


def constant(value: int) -> Ints:
    """Returns a number for arithmetic with Ints. Converting a Python int takes as long as adding two short arrays."""
    return np.array(value, np.int64)


ZERO, ONE = constant(0), constant(1)


def filled(count: int, value: int) -> Ints:
    """Like `np.full`, at half its fixed cost."""
    found = np.empty(count, np.int64)
    found.fill(value)
    return found


def lengths(items: Sequence[Sized]) -> Ints:
    if len(items) <= _FEW_VALUES:
        return np.fromiter(map(len, items), np.int64, len(items))
    return np.frombuffer(array("Q", [*map(len, items)]), np.int64)


def id_range(first: int, count: int) -> Ints:
    return np.arange(first, first + count, dtype=np.int64)


def unpack(column: bytes) -> Ints:
    """Returns the numbers of a packed column. A number of 2 ** 63 or more, which no stored id has, turns negative."""
    return np.frombuffer(column, STORED_INT).astype(np.int64)


def pack(numbers: Ints) -> bytes:
    return numbers.astype(STORED_INT).tobytes()


def as_keys(ids: Ints) -> list[bytes]:
    """Returns the 8-byte key of each id."""
    found: list[bytes] = ids.astype(STORED_INT).view(_KEY).tolist()
    return found


def largest(values: NDArray[np.integer[Any]]) -> int:
    """Like `values.max()`, at a third of its fixed cost."""
    return values.item(values.argmax())


def smallest(values: Ints) -> int:
    return values.item(values.argmin())


def sorted_order(records: Records) -> Ints:
    """Returns the positions that sort records by their bytes. Equal records keep their order."""
    packed = records.tobytes()
    if len(records) <= FEW_RECORDS:
        return np.frombuffer(packed, f"S{records.itemsize}").argsort(kind="stable")
    # A radix sort by only those bytes in which the records differ.
    planes = np.frombuffer(packed, np.uint8).reshape(len(records), -1).T.copy()
    varying = planes[(planes != planes[:, :1]).any(axis=1)]
    return np.lexsort(varying[::-1]) if len(varying) else id_range(0, len(records))


def stable_order(values: Ints) -> Ints:
    """Returns the positions that sort the values. Equal values keep their order.

    NumPy sorts 8-bit and 16-bit numbers fastest, by radix. It sorts wider values several times as fast as their
    positions, so each of those carries its position, if it has bits to spare.
    """
    if values.size <= FEW_RECORDS:
        return values.argsort(kind="stable")
    spread_bits, bits = (largest(values) - (lowest := smallest(values))).bit_length(), values.size.bit_length()
    if spread_bits <= 16:
        return (values - lowest).astype(np.uint8 if spread_bits <= 8 else np.uint16).argsort(kind="stable")
    if spread_bits + bits > 63:
        return values.argsort(kind="stable")
    combined = values - lowest << bits | id_range(0, values.size)
    combined.sort()
    return combined & (1 << bits) - 1


def run_starts(values: Ints) -> Ints:
    """Returns the position at which each run of equal values starts."""
    if values.size <= 1:
        return np.zeros(values.size, np.int64)
    is_start = np.empty(values.size, np.bool_)
    is_start[0] = True
    np.not_equal(values[1:], values[:-1], out=is_start[1:])
    return is_start.nonzero()[0]


def ascending(values: Ints) -> Ints:
    """Like `np.sort`, at half its fixed cost."""
    ordered = values.copy()
    ordered.sort()
    return ordered


def distinct(values: Ints) -> Ints:
    """Returns the distinct values in ascending order."""
    ordered = ascending(values)
    return ordered[run_starts(ordered)] if ordered.size > 1 else ordered


def is_among(values: Ints, members: Ints) -> Mask:
    """Like `np.isin`, which has a far higher fixed cost. There must be at least one member."""
    ordered = ascending(members)
    found: Mask = ordered.take(ordered.searchsorted(values), mode="clip") == values
    return found


def last_positions(values: Ints) -> Ints:
    """Returns the position of the last occurrence of each distinct value, in ascending order of value."""
    if values.size <= 1:
        return np.zeros(values.size, np.int64)
    order = stable_order(values)[::-1]
    return order[run_starts(values[order])][::-1]


def runs(values: Ints) -> Iterator[tuple[int, int]]:
    """Yields (start, stop) for each run of equal values."""
    return pairwise([*run_starts(values).tolist(), values.size] if values.size != 1 else (0, 1))


def positions_by_value(values: Ints) -> Iterator[tuple[int, Ints]]:
    """Yields each distinct value in ascending order, with the positions at which it occurs."""
    order = stable_order(values)
    ordered = values[order]
    for start, stop in runs(ordered):
        yield ordered.item(start), order[start:stop]


def run_lengths(starts: Ints, total: int) -> Ints:
    """Returns the length of each run, given the `run_starts` of `total` values."""
    stops = np.empty_like(starts)
    stops[:-1], stops[-1:] = starts[1:], total
    return stops - starts


def value_counts(values: Ints) -> tuple[Ints, Ints]:
    """Returns the distinct values in ascending order, and how often each occurs."""
    if values.size == 1:
        return values, ints([1])
    ordered = ascending(values)
    starts = run_starts(ordered)
    return ordered[starts], run_lengths(starts, values.size)


def counts_by_value(values: Ints) -> dict[int, int]:
    """Returns how often each value occurs, in ascending order of value."""
    if values.size <= _FEW_VALUES:
        by_value: dict[int, int] = {}
        for value in sorted(values.tolist()):
            by_value[value] = by_value.get(value, 0) + 1
        return by_value
    found, counts = value_counts(values)
    return dict(zip(found.tolist(), counts.tolist(), strict=True))


class Growing:
    """An array to which numbers are appended in amortized constant time."""

    def __init__(self, values: Ints) -> None:
        # `values` is the part of `_space` that is in use.
        self.values = self._space = values.astype(np.int64)

    def __len__(self) -> int:
        return len(self.values)

    def extend(self, more: Ints) -> None:
        start, stop = self.values.size, self.values.size + more.size
        if stop > self._space.size:
            self._space = np.concatenate((self.values, np.empty(stop, np.int64)))
        self._space[start:stop] = more
        self.values = self._space[:stop]
