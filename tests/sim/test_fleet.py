"""Overload delays a fleet's work and never repeats it. The simulator finds the collapse of a node without rounds."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.sim.fleet import FLEET, run_fleet
from tests.sim.mutants import round_mutants
from tests.sim.world.timeline import Violation

# A node whose simulated CPU is this busy is the bottleneck.
SATURATED = 0.9


def test_an_overloaded_node_loses_no_session_and_runs_nothing_twice(tmp_path: Path) -> None:
    outcome = run_fleet(1, tmp_path)
    assert outcome.cpu_fraction > SATURATED
    assert {"exchanges", "bare messages", "batches with known kinds"} <= outcome.calls.keys()


@pytest.mark.soak
@pytest.mark.parametrize("bare_fraction", [0.0, 0.3, 1.0])
@pytest.mark.parametrize("nodes", [1, 3])
def test_other_fleets_survive_an_overload(tmp_path: Path, nodes: int, bare_fraction: float) -> None:
    settings = replace(FLEET, nodes=nodes, bare_fraction=bare_fraction)
    assert run_fleet(2, tmp_path, settings, creates=16).cpu_fraction > SATURATED


def test_the_fleet_collapses_if_each_worker_is_served_alone(tmp_path: Path) -> None:
    with round_mutants.serves_each_worker_alone(), pytest.raises(Violation, match="the fleet collapses"):
        # With about half of all seeds, the backlog only starves, and no lease is lost.
        run_fleet(4, tmp_path)


@pytest.mark.soak
def test_only_the_cost_of_commands_causes_that_collapse(tmp_path: Path) -> None:
    with round_mutants.serves_each_worker_alone():
        assert run_fleet(1, tmp_path, replace(FLEET, cpu_slowdown=0)).cpu_fraction == 0


@pytest.mark.suite("short")
def test_a_lease_that_reaches_the_wrong_worker_is_noticed(tmp_path: Path) -> None:
    with round_mutants.swaps_the_shares(), pytest.raises(Violation, match="belongs to another session"):
        run_fleet(1, tmp_path, creates=1)
