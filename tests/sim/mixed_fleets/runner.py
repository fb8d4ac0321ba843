"""Runs one seed of mixed fleets. Consecutive seeds take turns through the scenarios."""

import random
import tempfile
from contextlib import closing
from pathlib import Path

from raftsched.model import levels
from tests.sim.actors.sdk_worker import sdk_workers
from tests.sim.checks.final_checks import StateView
from tests.sim.mixed_fleets.scenarios import SCENARIOS, Scenario
from tests.sim.mixed_fleets.world import Fleet
from tests.sim.simulation import MEMORY, Outcome, Settings, Simulation, quiet_logs
from tests.sim.world.timeline import SECOND_US, Violation


def run_mixed_fleet(seed: int, level: int = levels.HIGHEST, scenario: Scenario | None = None) -> Outcome:
    """Raises Violation. All checks of the witness apply too, such as that of the replicas' digests."""
    in_turn = SCENARIOS[seed % len(SCENARIOS)]
    rng, scenario = random.Random(f"fleet {seed}"), scenario or in_turn
    settings = Settings(nodes=rng.choice((1, 3, 1)), workers=0, clients=0, session_ttl_ms=10_000, log_keep_entries=None)
    with (
        quiet_logs(),
        tempfile.TemporaryDirectory(prefix="raftsched-sim-", dir=MEMORY if MEMORY.is_dir() else None) as directory,
        closing(Simulation(seed, Path(directory), settings)) as simulation,
        sdk_workers(simulation) as start_worker,
    ):
        for node in simulation.nodes:
            node.release = levels.Release("today", highest=level)
            node.start()
        simulation.until(10 * SECOND_US, simulation.is_healthy, "all nodes ready under one leader")
        fleet, timeline, core = Fleet(simulation, start_worker, rng), simulation.timeline, simulation.nodes[0].live
        name = f"{scenario.__name__} on {settings.nodes} nodes"
        try:
            summary = scenario(fleet)
            StateView(core.machine, core.store).check_indexes()
        except Violation as error:
            again = f"python -m tests.sim --fleets --seed {seed}" if scenario is in_turn else "repeat this test"
            raise Violation(f"seed {seed}, {name}: {error}\n{fleet.hosts}\nagain: {again}") from error
        return Outcome(seed, timeline.digest, timeline.now_s, timeline.events, f"{name}: {summary}")
