"""Runs one seed of mixed fleets. Consecutive seeds take turns through the scenarios."""

import random

from tests.sim.mixed_fleets.scenarios import SCENARIOS, Scenario
from tests.sim.mixed_fleets.world import Fleet, cluster
from tests.sim.simulation import Outcome
from tests.sim.world.timeline import Violation


def run_mixed_fleet(seed: int, scenario: Scenario | None = None) -> Outcome:
    """Raises Violation."""
    in_turn = SCENARIOS[seed % len(SCENARIOS)]
    rng, scenario = random.Random(f"fleet {seed}"), scenario or in_turn
    nodes = rng.choice((1, 3, 1))
    with cluster(seed, nodes) as (simulation, start_worker):
        fleet, timeline = Fleet(simulation, start_worker, rng), simulation.timeline
        name = f"{scenario.__name__} on {nodes} nodes"
        try:
            summary = scenario(fleet)
        except Violation as error:
            again = f"python -m tests.sim --fleets --seed {seed}" if scenario is in_turn else "repeat this test"
            raise Violation(f"seed {seed}, {name}: {error}\n{fleet.hosts}\nagain: {again}") from error
        return Outcome(seed, timeline.digest, timeline.now_s, timeline.events, f"{name}: {summary}")
