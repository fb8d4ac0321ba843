"""Sorting numbers, and records by their bytes."""

import random

import numpy as np
import pytest

from raftsched.store import arrays

RECORD = np.dtype([("first", ">u2"), ("second", "u1"), ("third", ">u4")])


@pytest.mark.parametrize("count", [0, 1, 2, arrays.FEW_RECORDS, arrays.FEW_RECORDS + 1, 3_000])
@pytest.mark.parametrize("alphabet", [b"\0", b"\0\0\0\0\1", b"\0\x7f\x80\xff", bytes(range(256))], ids=len)
@pytest.mark.parametrize("constant", [0, 3])
def test_records_sort_by_their_bytes_and_equal_ones_keep_their_order(
    count: int, alphabet: bytes, constant: int
) -> None:
    rng = random.Random(count)
    packed = [b"x" * constant + bytes(rng.choices(alphabet, k=RECORD.itemsize - constant)) for _ in range(count)]
    order = arrays.sorted_order(np.frombuffer(b"".join(packed), RECORD))
    assert order.tolist() == sorted(range(count), key=packed.__getitem__)


@pytest.mark.parametrize("count", [0, arrays.FEW_RECORDS, 511, 512])
@pytest.mark.parametrize("extreme", [3, -1, (1 << 53) - 1, 1 << 53, 1 << 54, (1 << 63) - 1])
def test_equal_numbers_keep_their_order(count: int, extreme: int) -> None:
    values = random.Random(count).choices([0, 1, extreme], k=count)
    assert arrays.stable_order(arrays.ints(values)).tolist() == sorted(range(count), key=values.__getitem__)


@pytest.mark.parametrize("lowest", [0, -70_000, 1 << 62, -1 << 63])
@pytest.mark.parametrize("spread", [1, 1 << 16, (1 << 16) + 1, 1 << 40, 1 << 62])
def test_numbers_sort_alike_wherever_they_lie(lowest: int, spread: int) -> None:
    rng = random.Random(spread)
    values = [lowest + rng.choice((0, spread - 1, rng.randrange(spread))) for _ in range(2 * arrays.FEW_RECORDS)]
    assert arrays.stable_order(arrays.ints(values)).tolist() == sorted(range(len(values)), key=values.__getitem__)
