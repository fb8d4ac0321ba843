"""Retries move to other workers within the shares' limits."""

from hypothesis import given
from hypothesis import strategies as st

from raftsched.internal.v1.command_pb2 import LeaseShare
from raftsched.state.scheduler.allocation import allocate
from raftsched.state.scheduler.retry_placement import move_retries
from raftsched.store import arrays


def test_between_full_shares_a_retry_trades_places() -> None:
    shares = [LeaseShare(session=1, limit=2), LeaseShare(session=2, limit=1)]
    owners, stuck = move_retries(shares, *map(arrays.ints, ([0, 1, 0], [0, 0, 0], [1, 0, 1])))
    assert (owners.tolist(), stuck) == ([1, 0, 0], [2])


@given(
    st.lists(st.tuples(st.integers(1, 4), st.integers(0, 2)), min_size=1, max_size=4),
    st.lists(st.tuples(st.sampled_from([0, 3, 7]), st.integers(0, 3)), min_size=1, max_size=12),
)
def test_moves_keep_all_limits_and_return_no_retry_unreported(
    limits: list[tuple[int, int]], drawn: list[tuple[int, int]]
) -> None:
    shares = [LeaseShare(session=at, limit=n, spare=more, bytes_limit=10) for at, (n, more) in enumerate(limits, 1)]
    sizes, failed_on = map(arrays.ints, zip(*drawn[: sum(share.limit for share in shares)], strict=True))
    before = allocate(shares, sizes)
    sizes, failed_on = sizes[: len(before)], failed_on[: len(before)]
    owners, stuck = move_retries(shares, before, sizes, failed_on)
    assert sorted(stuck) == (owners + 1 == failed_on).nonzero()[0].tolist()
    assert all(before[stuck] == owners[stuck])
    for at, share in enumerate(shares):
        assert sum(owners == at) <= share.limit + share.spare
        assert sum(sizes[owners == at]) <= share.bytes_limit
