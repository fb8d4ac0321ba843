"""Removing executions from stored leases."""

import pytest

from raftsched.model.errors import ImpossibleState
from raftsched.store.arrays import ints
from raftsched.store.executions import lease_rows

LEASED_MS = 1_000
# The first lease has the executions 11 and 12, and the second 13 and 14.
STORED = lease_rows.pack_each(LEASED_MS, [(), ()], ints([0, 0, 1, 1]), ints([11, 12, 13, 14]), ints([5, 7, 5, 5]))


def test_the_rest_of_a_lease_is_stored_like_a_new_one() -> None:
    (rest,) = lease_rows.pack_each(LEASED_MS, [()], ints([0]), ints([12]), ints([7]))
    assert lease_rows.without(STORED, ints([0, 1, 1]), ints([11, 13, 14]), ints([5, 5, 5])) == [rest, b""]


@pytest.mark.parametrize(("lease", "execution", "profile"), [(0, 15, 5), (0, 11, 6), (1, 13, 7)])
def test_an_execution_or_a_profile_that_the_lease_lacks_is_impossible(lease: int, execution: int, profile: int) -> None:
    with pytest.raises(ImpossibleState, match="not in its lease block"):
        lease_rows.without(STORED, ints([lease]), ints([execution]), ints([profile]))
