"""A selection is allocated in turns: free slots before prefetch, and within each share's limits."""

from hypothesis import given
from hypothesis import strategies as st

from raftsched.internal.v1.command_pb2 import LeaseShare
from raftsched.state.scheduler.allocation import allocate
from raftsched.store import arrays


def allocated(sizes: list[int], *shares: LeaseShare) -> list[int]:
    return allocate(shares, arrays.ints(sizes)).tolist()


def test_shares_get_one_execution_each_in_turn() -> None:
    assert allocated([0] * 6, *(LeaseShare(limit=limit) for limit in (3, 0, 1, 2**32 - 1))) == [0, 2, 3, 0, 3, 0]


def test_all_free_slots_are_filled_before_any_prefetch() -> None:
    shares = LeaseShare(limit=2, prefetch=2), LeaseShare(limit=3, prefetch=2), LeaseShare(limit=3)
    assert allocated([0] * 8, *shares) == [1, 2, 2, 2, 0, 1, 0, 1]


def test_a_full_share_loses_its_turn_but_may_take_a_smaller_execution_later() -> None:
    assert allocated([6, 6, 6, 4], LeaseShare(limit=3, bytes_limit=10), LeaseShare(limit=3)) == [0, 1, 1, 0]


def test_each_share_takes_one_execution_that_exceeds_its_limit() -> None:
    assert allocated([1, 1, 50, 1, 1], *[LeaseShare(limit=3, bytes_limit=10)] * 2) == [0, 1, 0, 1, 1]
    assert allocated([50] * 4, *[LeaseShare(limit=2, bytes_limit=10)] * 2) == [0, 1]


@given(
    st.lists(st.tuples(st.integers(0, 5), st.integers(0, 5), st.sampled_from([0, 10, 40])), min_size=1, max_size=5),
    st.lists(st.sampled_from([0, 1, 10, 50]), min_size=1, max_size=30),
)
def test_any_shares_get_what_a_plain_loop_allocates(drawn: list[tuple[int, int, int]], sizes: list[int]) -> None:
    shares = [LeaseShare(limit=free + more or 1, prefetch=more, bytes_limit=most) for free, more, most in drawn]
    sizes = sizes[: sum(share.limit for share in shares)]
    turns = [at for turn in range(5) for at, share in enumerate(shares) if turn < share.limit - share.prefetch]
    turns += [at for turn in range(5) for at, share in enumerate(shares) if turn < share.prefetch]
    owners: list[int] = []
    for at in turns:
        own = [size for size, owner in zip(sizes, [*owners, at], strict=False) if owner == at]
        limit = shares[at].bytes_limit or sum(sizes)
        if len(owners) < len(sizes) and (sum(own) <= limit or sum(own[:-1]) <= limit < own[-1]):
            owners.append(at)
    assert allocated(sizes, *shares) == owners
