"""A worker grants as much credit as its handlers can start soon, distributed evenly over the nodes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.client.worker.credit import CreditPolicy, StreamCredit, bulk_grant_size, distribute
from raftsched.dispatch.lease_loop import LEASE_LIMIT


class Clock:
    def __init__(self) -> None:
        self.now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


def test_handlers_that_have_not_finished_anything_lately_prefetch_nothing() -> None:
    clock = Clock()
    policy = CreditPolicy(concurrency=10, limit=4096, clock=clock)
    assert policy.target(0) == 10
    clock.now_s += 1
    assert policy.target(3) == 13
    clock.now_s += 10
    assert policy.target(3) == 10


def test_fast_handlers_prefetch_half_a_second_of_work_up_to_the_limit() -> None:
    clock = Clock()
    policy = CreditPolicy(concurrency=10, limit=4096, clock=clock)
    completed = 0
    for _ in range(100):
        clock.now_s += 0.02
        completed += 100
        policy.target(completed)
    assert 2_400 <= policy.target(completed) <= 2_700
    for _ in range(100):
        clock.now_s += 0.02
        completed += 10_000
    assert policy.target(completed) == 4096


def test_the_target_is_never_below_the_concurrency() -> None:
    assert CreditPolicy(concurrency=500, limit=10).target(0) == 500


@given(st.integers(0, 10_000), st.lists(st.integers(0, 5_000), min_size=1, max_size=7))
def test_all_free_credit_is_granted_as_evenly_as_possible(free: int, outstanding: list[int]) -> None:
    lines = [StreamCredit(granted=amount + 7, received=7) for amount in outstanding]
    raised = distribute(free, lines)
    grants = [line.outstanding - before for line, before in zip(lines, outstanding, strict=True)]
    assert sum(grants) == free
    assert all(grant >= 0 for grant in grants)
    assert {id(line) for line in raised} == {id(line) for line, grant in zip(lines, grants, strict=True) if grant}
    if free:
        level = max(line.outstanding for line, grant in zip(lines, grants, strict=True) if grant)
        assert all(line.outstanding >= level - len(lines) for line in lines)


def test_only_high_throughput_workers_use_bulk_grants() -> None:
    assert bulk_grant_size(4_096, slots=100, streams=3) == 1_329
    assert bulk_grant_size(4_096, slots=2_000, streams=3) == bulk_grant_size(50, slots=1, streams=1) == 0


def test_a_bulk_grant_goes_to_one_stream_even_if_others_have_no_credit() -> None:
    lines = [StreamCredit(), StreamCredit(), StreamCredit(granted=1_300)]
    assert distribute(1_400, lines, least=1_332) == [StreamCredit(granted=1_400)]


def test_every_stream_without_credit_gets_a_bulk_grant_even_while_all_slots_are_busy() -> None:
    for streams in range(1, 8):
        for target in range(400, 5_000, 7):
            least = max(1, bulk_grant_size(target, slots=100, streams=streams))
            assert len(distribute(target - 100, [StreamCredit() for _ in range(streams)], least=least)) == streams


@pytest.mark.parametrize(
    ("available", "each_s", "wait_s", "expected"),
    [(10_000, 0.00002, 1.0, 4096), (10_000, 0.002, 1.0, 250), (10_000, 0.00002, 3.0, 100), (1, 0.02, 1.0, 100)],
    ids=["slow cluster", "slow handlers", "rare bursts", "lone jobs"],
)
def test_the_target_follows_the_handlers_speed_and_not_the_clusters(
    available: int, each_s: float, wait_s: float, expected: int
) -> None:
    now_s, completed = 0.0, 0
    policy = CreditPolicy(concurrency=100, limit=4096, clock=lambda: now_s)
    for _ in range(10):
        policy.leased()
        for _ in range(min(available, policy.target(completed))):
            now_s, completed = now_s + each_s, completed + 1
            policy.target(completed)
        for _ in range(10):
            policy.idle(completed)
            now_s += wait_s / 10
            policy.target(completed)
    assert policy.target(completed) == pytest.approx(expected, rel=0.03)


def test_a_lowered_target_recovers_after_a_second_however_often_it_is_lowered() -> None:
    clock = Clock()
    policy = CreditPolicy(concurrency=100, limit=4096, clock=clock)
    policy.lower(50, least=4)
    assert policy.target(0) == 50
    clock.now_s += 0.75
    policy.lower(50, least=4)
    assert policy.target(0) == 4
    clock.now_s += 0.25
    assert policy.target(0) == 100
    policy.lower(1, least=200)
    assert policy.target(0) == 100


@pytest.mark.parametrize("streams", [1, 3])
def test_the_recommended_prefetch_limit_asks_for_full_leases(streams: int) -> None:
    assert bulk_grant_size(12_288, slots=100, streams=streams) == LEASE_LIMIT
