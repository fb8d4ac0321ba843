"""Mixed fleets get fair shares, short waits and busy slots."""

import pytest

from tests.sim.mixed_fleets import scenarios
from tests.sim.mixed_fleets.runner import run_mixed_fleet
from tests.sim.mixed_fleets.scenarios import SCENARIOS, Scenario
from tests.sim.mixed_fleets.shares import fair_slots
from tests.sim.mixed_fleets.world import Workload

# A quick seed of each scenario.
CASES = [
    (scenarios.shares, 32),
    pytest.param(scenarios.contended_limit, 9, marks=pytest.mark.soak),
    (scenarios.short_behind_long, 10),
    pytest.param(scenarios.burst, 11, marks=pytest.mark.suite("short")),
    pytest.param(scenarios.broken_worker, 12, marks=pytest.mark.soak),
    pytest.param(scenarios.vanishing_worker, 21, marks=pytest.mark.soak),
    (scenarios.slow_service, 22),
    (scenarios.key_order, 47),
    pytest.param(scenarios.outage, 116, marks=pytest.mark.soak),
]


@pytest.mark.parametrize(("scenario", "seed"), CASES)
def test_a_scenario_passes(scenario: Scenario, seed: int) -> None:
    run_mixed_fleet(seed, scenario=scenario)


def test_a_seed_always_runs_alike() -> None:
    first, second = (run_mixed_fleet(30, scenario=scenarios.slow_service) for _ in range(2))
    assert first == second


@pytest.mark.suite("short")
def test_fair_slots_follow_the_tiers_and_pass_on_what_a_cap_leaves() -> None:
    low, light, heavy = Workload(1), Workload(1, priority=5), Workload(1, priority=5, tenant="t1")
    capped = Workload(1, queue="b")
    fair = fair_slots(50, [low, light, heavy, capped], {"t1": 2}, {capped: 10})
    assert fair == {capped: 10, low: 4, light: 12, heavy: 24}


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1, 1 + 2 * len(SCENARIOS)))
def test_further_seeds_pass(seed: int) -> None:
    run_mixed_fleet(seed)
