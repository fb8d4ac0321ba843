"""Trees of jobs pass their checks under faults, and the checks detect mutants."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import replace

import pytest

from tests.sim.actors import trees
from tests.sim.faults.plan import FaultPlan
from tests.sim.mutants import tree_mutants
from tests.sim.runner import for_trees
from tests.sim.simulation import Settings, simulate
from tests.sim.world.timeline import Violation

SETTINGS = Settings(fault_s=8.0, clients=1, plan=FaultPlan(("crashes", "workers"), every_s=(0.5, 3.0)), has_trees=True)


def test_parents_spawn_and_wait_while_nodes_and_workers_crash() -> None:
    unseen = {"interrupted uploads", "SUSPEND", "DONE", "reads of handled failures", "deleted trees"}
    unseen |= {"pauses between tries", "'cleanups'", "'rounds'", "unclaimed steps", "queued signals"}
    for seed in range(1, 60, 8):
        summary = simulate(seed, settings=SETTINGS).summary
        if not (unseen := {event for event in unseen if event not in summary}):
            break
    assert not unseen


def test_a_parent_is_replayed_from_a_step_while_nodes_and_workers_crash(monkeypatch: pytest.MonkeyPatch) -> None:
    # With retries, hardly any parent becomes a dead letter before it has spawned.
    monkeypatch.setattr(trees, "MAX_ATTEMPTS", 1)
    settings = replace(SETTINGS, fault_s=12.0, clients=3, workers=1)
    summaries = (simulate(seed, settings=settings).summary for seed in range(1, 200, 8))
    assert any("'replays from a step'" in summary for summary in summaries)


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1, 7))
def test_trees_survive_all_faults(seed: int) -> None:
    simulate(seed, settings=for_trees(Settings.drawn(seed, fault_s=45.0)))


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1, 5))
def test_trees_survive_an_upgrade(seed: int) -> None:
    simulate(seed, settings=for_trees(Settings.drawn(seed, fault_s=45.0, mixed=True)))


@pytest.mark.parametrize(
    ("mutant", "violation", "first_seed"),
    [
        (tree_mutants.forgets_an_early_wake_up, "a wake-up is lost", 13),
        pytest.param(tree_mutants.forgets_the_key_of_a_spawn, "a child is made twice", 1, marks=pytest.mark.soak),
        pytest.param(tree_mutants.leaves_a_failure_unhandled, "a settled outcome", 1, marks=pytest.mark.soak),
        pytest.param(tree_mutants.leases_below_a_cancel, "after the cancel of its ancestor", 1, marks=pytest.mark.soak),
        pytest.param(tree_mutants.cleans_up_before_its_children, "a cleanup of job", 1, marks=pytest.mark.soak),
        pytest.param(tree_mutants.forgets_the_cleanups_in_a_new_round, "has not run", 1, marks=pytest.mark.soak),
    ],
)
def test_a_mutant_is_detected(
    mutant: Callable[[], AbstractContextManager[object]], violation: str, first_seed: int
) -> None:
    """The search starts at `first_seed`, which is chosen to detect the mutant quickly."""
    others = []
    # Odd seeds work through trees in small steps.
    for seed in range(first_seed, first_seed + 24, 2):
        try:
            with mutant():
                simulate(seed, settings=replace(SETTINGS, fault_s=12.0, clients=3, workers=1, plan=FaultPlan(())))
        except Violation as error:
            if violation in str(error):
                return
            others.append(str(error).splitlines()[0])
    pytest.fail(f"not noticed; other violations: {others}")
