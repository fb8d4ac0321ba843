"""Sends with job keys pass their checks under faults, and each check detects a mutant."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import replace

import pytest

from tests.sim.faults.plan import FaultPlan
from tests.sim.mutants import job_key_mutants
from tests.sim.runner import for_trees
from tests.sim.simulation import Settings, simulate
from tests.sim.world.timeline import Violation

SETTINGS = for_trees(Settings(fault_s=6.0, plan=FaultPlan(("crashes", "workers"), every_s=(0.5, 3.0))), keys=True)


def test_sends_are_merged_while_nodes_and_workers_crash() -> None:
    summary = simulate(1, settings=SETTINGS).summary
    assert all(event in summary for event in ("calls that merged", "checked sends"))


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1, 7))
def test_job_keys_survive_all_faults(seed: int) -> None:
    simulate(seed, settings=for_trees(Settings.drawn(seed, fault_s=45.0), keys=True))


@pytest.mark.parametrize(
    ("mutant", "violation"),
    [
        (job_key_mutants.overtakes_the_job_ahead, "two jobs of the key"),
        (job_key_mutants.keeps_the_old_arguments, "the last send is lost"),
        pytest.param(job_key_mutants.forgets_that_a_send_was_merged, "has another result", marks=pytest.mark.soak),
        pytest.param(job_key_mutants.never_releases_the_waiting_job, "all that was due", marks=pytest.mark.soak),
        pytest.param(
            job_key_mutants.frees_the_key_of_a_stopping_handler, "a cancelled handler", marks=pytest.mark.soak
        ),
        pytest.param(job_key_mutants.frees_the_key_at_the_end_of_a_parent, "a descendant", marks=pytest.mark.soak),
        pytest.param(job_key_mutants.replays_outdated_dead_letters, "is outdated", marks=pytest.mark.soak),
    ],
)
def test_a_mutant_is_detected(mutant: Callable[[], AbstractContextManager[object]], violation: str) -> None:
    others = []
    for seed in range(1, 13):
        try:
            with mutant():
                simulate(seed, settings=replace(SETTINGS, workers=1, plan=FaultPlan(())))
        except Violation as error:
            if violation in str(error):
                return
            others.append(str(error).splitlines()[0])
    pytest.fail(f"not noticed; other violations: {others}")
