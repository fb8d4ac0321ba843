"""Failing work slows only itself, and circuits save about as many jobs as those of level 6."""

import pytest

from raftsched.model import levels
from tests.sim.mixed_fleets.failing_work import check_mix
from tests.sim.mixed_fleets.mixes import Mix, Process, Source, drawn
from tests.sim.mixed_fleets.world import Workload
from tests.sim.world.timeline import Violation

# The even seeds have failing jobs, and 52 has three nodes. The odd ones have broken workers or an outage.
QUICK_SEEDS = (10, 12, 38, 52, 37, 61, 69)
BAD, HEALTHY = Workload(0.001, max_attempts=1), Workload(0.02)
ONE_WORKER = (Process(16),)


def amid_bad_jobs(names: int, bad: Workload, healthy: Workload) -> Mix:
    sources = Source(bad, 200, 1, 0, names, "retryable"), Source(bad, 60, 3.5, 30, names, "retryable")
    return Mix(1, ONE_WORKER, (*sources, Source(healthy, 3, 3.2)))


def outage_without_retries(jobs: int, breaker: str) -> Mix:
    return Mix(1, (Process(4),), (Source(Workload(1, max_attempts=1), jobs, 1),), ((4, 14),), breaker=breaker)


# TODO: the rule of streaks breaks a property in each of these mixes, and in the seeds below.
KNOWN_GAPS = {
    "a trickle of bad jobs": amid_bad_jobs(1, BAD, HEALTHY),
    "dead keys": amid_bad_jobs(
        50, Workload(0.001, key="down{}", key_limit=4, max_attempts=1), Workload(0.02, key="up", key_limit=4)
    ),
    "dead tenants": amid_bad_jobs(50, Workload(0.001, tenant="down{}", max_attempts=1), Workload(0.02, tenant="up")),
    "an outage": outage_without_retries(200, ""),
    "an outage under a breaker": outage_without_retries(60, "handler"),
}
SEEDS_WITH_GAPS = (2, 15, 22, 27)


@pytest.mark.parametrize("seed", QUICK_SEEDS)
def test_a_mix_has_both_properties(seed: int) -> None:
    check_mix(seed)


def test_level_6_delays_healthy_webhooks_for_those_to_dead_endpoints() -> None:
    dead = Source(Workload(0.001, max_attempts=15, max_backoff_s=1), 20, 3, 10, error="retryable")
    mix = Mix(1, ONE_WORKER, (dead, Source(Workload(0.3), 40, 1, 12)))
    check_mix(1, mix=mix)
    with pytest.raises(Violation, match="delayed jobs"):
        check_mix(1, levels.LEVEL_6, mix)


def test_a_seed_always_draws_the_same_jobs() -> None:
    assert drawn(1).jobs() == drawn(1).jobs()


@pytest.mark.soak
@pytest.mark.parametrize("seed", sorted({*range(1, 30)} - {*QUICK_SEEDS, *SEEDS_WITH_GAPS}))
def test_further_mixes_have_both_properties(seed: int) -> None:
    check_mix(seed)


@pytest.mark.soak
@pytest.mark.xfail(raises=Violation, strict=True, reason="the rule of streaks has this gap")
@pytest.mark.parametrize("name", KNOWN_GAPS)
def test_a_small_mix_has_both_properties(name: str) -> None:
    check_mix(1, mix=KNOWN_GAPS[name])
