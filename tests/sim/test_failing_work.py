"""Failing work slows only itself, and circuits save most of the jobs that an outage would end."""

import pytest

from tests.sim.mixed_fleets.failing_work import check_mix
from tests.sim.mixed_fleets.mixes import Mix, Process, Source, drawn
from tests.sim.mixed_fleets.world import Workload

# The even seeds have failing jobs, and 52 has three nodes. The odd ones have broken workers or an outage.
QUICK_SEEDS = (10, 12, 38, 52, 37, 61, 69)
# By seed: the healthy jobs that died when circuits opened at the first signs of failure. Those saved the most jobs, but
# delayed healthy work.
BASELINES = {1: 6, 3: 3, 5: 0, 7: 0, 9: 0, 11: 0, 13: 43, 37: 53, 61: 29, 69: 7}
ONE_WORKER = (Process(16),)
TO_DEAD_ENDPOINTS = Source(Workload(0.001, max_attempts=15, max_backoff_s=1), 20, 3, 10, error="retryable")
WEBHOOKS = Mix(1, ONE_WORKER, (TO_DEAD_ENDPOINTS, Source(Workload(0.3), 40, 1, 12)))


@pytest.mark.parametrize("seed", QUICK_SEEDS)
def test_a_mix_has_both_properties(seed: int) -> None:
    check_mix(seed, baseline=BASELINES.get(seed))


def test_healthy_webhooks_do_not_wait_for_those_to_dead_endpoints() -> None:
    check_mix(1, mix=WEBHOOKS)


def test_a_seed_always_draws_the_same_jobs() -> None:
    assert drawn(1).jobs() == drawn(1).jobs()


@pytest.mark.soak
@pytest.mark.parametrize("seed", sorted({*range(1, 30)} - {*QUICK_SEEDS}))
def test_further_mixes_have_both_properties(seed: int) -> None:
    check_mix(seed, baseline=BASELINES.get(seed))


@pytest.mark.soak
@pytest.mark.parametrize("field", ["tenant", "key"])
def test_a_steady_supply_of_jobs_for_dead_hosts_does_not_hide_a_healthy_host(field: str) -> None:
    bad, healthy = (Workload(0.001, key_limit=4, max_attempts=1, **{field: name}) for name in ("down{}", "up"))
    sources = Source(bad, 200, 1, 0, 50, "retryable"), Source(bad, 60, 3.5, 30, 50, "retryable")
    check_mix(1, mix=Mix(1, ONE_WORKER, (*sources, Source(healthy, 3, 3.2))))
