"""Mixed fleets get fair shares, short waits and busy slots. The scheduler of level 5 fails each scenario."""

import pytest

from raftsched.model import levels
from tests.sim.mixed_fleets import scenarios
from tests.sim.mixed_fleets.runner import run_mixed_fleet
from tests.sim.mixed_fleets.scenarios import SCENARIOS, Scenario
from tests.sim.mixed_fleets.shares import fair_slots
from tests.sim.mixed_fleets.world import Workload
from tests.sim.world.timeline import Violation

# A quick seed of each scenario, with its violation at level 5.
CASES = [
    (scenarios.shares, 32, "unfair shares"),
    pytest.param(scenarios.contended_limit, 9, "unfair shares", marks=pytest.mark.soak),
    (scenarios.short_behind_long, 10, "long wait"),
    pytest.param(scenarios.burst, 11, "uneven placement", marks=pytest.mark.suite("short")),
    pytest.param(scenarios.broken_worker, 12, "dead letters", marks=pytest.mark.soak),
    pytest.param(scenarios.vanishing_worker, 21, "lost attempts", marks=pytest.mark.soak),
    (scenarios.slow_service, 22, "exceeded limit"),
    (scenarios.key_order, 47, "out of order"),
    pytest.param(scenarios.outage, 116, "flooded service", marks=pytest.mark.soak),
]


@pytest.mark.parametrize(("scenario", "seed", "violation"), CASES)
def test_a_scenario_passes_and_fails_at_level_5(scenario: Scenario, seed: int, violation: str) -> None:
    run_mixed_fleet(seed, scenario=scenario)
    with pytest.raises(Violation, match=violation):
        run_mixed_fleet(seed, levels.LEVEL_5, scenario)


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
