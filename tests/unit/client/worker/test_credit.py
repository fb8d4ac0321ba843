"""A worker grants as much credit as its handlers can start during one exchange."""

import pytest

from raftsched.client.worker.credit import CreditPolicy


@pytest.fixture
def _never_release_waiting_work() -> None:
    """Overrides the shared fixture, because the policy depends on the real limits of a wait."""


class Clock:
    def __init__(self) -> None:
        self.now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


class Load:
    """A policy, and the totals of a pool whose slots all finish their handlers together."""

    def __init__(self, slots: int) -> None:
        self.clock = Clock()
        self.policy = CreditPolicy(concurrency=slots, limit=4096, clock=self.clock)
        self._slots, self._finished, self._occupied_s = slots, 0, 0.0

    def run(self, handler_s: float, times: int) -> CreditPolicy:
        for _ in range(times):
            self.clock.now_s += handler_s
            self._finished += self._slots
            self._occupied_s += self._slots * handler_s
            self.policy.observe(self._finished, self._occupied_s)
        return self.policy


@pytest.mark.parametrize(
    ("slots", "handler_s", "interval_s", "confirm_s", "prefetch"),
    [
        (4, 0.21, 0.0, 0.002, 2),
        (16, 0.21, 0.0, 0.002, 8),
        (16, 0.21, 0.3, 0.05, 39),
        (16, 0.21, 1.0, 0.3, 58),
        (16, 1.01, 1.0, 0.3, 0),
        (96, 0.0001, 0.0, 0.002, 4_000),
    ],
)
def test_the_prefetch_covers_one_exchange_up_to_the_limit(
    slots: int, handler_s: float, interval_s: float, confirm_s: float, prefetch: int
) -> None:
    assert Load(slots).run(handler_s, 100).target(interval_s=interval_s, confirm_s=confirm_s) == slots + prefetch


@pytest.mark.parametrize(
    ("slots", "handler_s", "prefetch"), [(2, 0.021, 28), (4, 0.21, 5), (1, 0.21, 1), (4, 0.7, 1), (4, 1.01, 0)]
)
def test_a_worker_that_leases_in_blocks_prefetches_more_only_of_quick_jobs(
    slots: int, handler_s: float, prefetch: int
) -> None:
    assert Load(slots).run(handler_s, 100).target(confirm_s=0.002, in_blocks=True) == slots + prefetch


def test_a_few_quick_jobs_allow_only_a_small_prefetch() -> None:
    assert Load(4).run(0.0001, 1).target() == 8


def test_the_target_outlasts_a_wait_for_the_cluster_but_not_the_burst() -> None:
    load = Load(16)
    target = load.run(0.21, 20).target()
    load.clock.now_s += 1.5
    assert load.policy.target() == load.run(0.21, 1).target() == target
    load.clock.now_s += 2.5
    assert load.policy.target() == 16


def test_the_target_follows_a_change_in_the_handlers_speed() -> None:
    load = Load(16)
    assert load.run(3_600, 1).target() == 16
    assert load.run(0.001, 500).target() == pytest.approx(1_600, rel=0.05)
    assert load.run(0.21, 20).target() == 24


@pytest.mark.parametrize(("run_timeout_ms", "prefetch"), [(4_000, 23), (1_000, 0)])
def test_a_recent_short_run_timeout_limits_the_prefetch(run_timeout_ms: int, prefetch: int) -> None:
    load = Load(16)
    policy = load.run(0.21, 20)
    policy.leased(run_timeout_ms)
    policy.leased(0)
    assert policy.target(interval_s=1.0) == 16 + prefetch
    load.run(0.21, 10).leased(0)
    assert policy.target(interval_s=1.0) == 16 + 58


def test_the_target_is_never_below_the_concurrency() -> None:
    assert Load(5_000).run(0.001, 10).target() == 5_000


def test_a_lowered_target_recovers_after_a_second_however_often_it_is_lowered() -> None:
    clock = Clock()
    policy = CreditPolicy(concurrency=100, limit=4096, clock=clock)
    policy.lower(50, least=4)
    assert policy.target() == 50
    clock.now_s += 0.75
    policy.lower(50, least=4)
    assert policy.target() == 4
    clock.now_s += 0.25
    assert policy.target() == 100
    policy.lower(1, least=200)
    assert policy.target() == 100


def test_a_worker_that_a_busy_node_leaves_idle_keeps_its_prefetch() -> None:
    load = Load(16)
    target = load.run(0.21, 20).target(interval_s=2.0)
    load.clock.now_s += 6
    assert load.policy.target(interval_s=2.0) == target > 16
    assert load.policy.target(interval_s=0.0) == load.policy.target(interval_s=2.0) == 16
    load.run(0.21, 20)
    load.clock.now_s += 20
    assert load.policy.target(interval_s=2.0) == 16
