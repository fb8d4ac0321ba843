"""Mutation tests of the simulator: it must detect each injected bug within a few seeds."""

import inspect
from pathlib import Path

import pytest

from raftsched.raft import guards
from tests.sim.mutants.general_mutants import GENERAL_MUTANTS, Mutant
from tests.sim.mutants.raft_mutants import GUARD_MUTANTS, RAFT_MUTANTS
from tests.sim.mutants.schedule_mutants import SCHEDULE_MUTANTS
from tests.sim.simulation import simulate
from tests.sim.world.timeline import Violation

# Most mutants are detected by their first seed. Those that need a rare coincidence get this many seeds.
MOST_SEEDS = 12
ALL_MUTANTS = [*GENERAL_MUTANTS, *RAFT_MUTANTS, *SCHEDULE_MUTANTS]
# All mutants together take minutes. CI has the Raft mutants and these quick ones, and the soak the rest.
QUICK_NAMES = (
    "never waits for the disk",
    "an empty disk votes",
    "forgets request ids",
    "runs with the new payload",
    "leases too fast",
    "keeps ticks that are gone",
    "applies late duplicates to calendars and limits",
    "removes dead letters",
    "fires ahead too early",
)
_BY_NAME = {mutant.name: mutant for mutant in ALL_MUTANTS}
DEFAULT_MUTANTS = [*RAFT_MUTANTS, *(_BY_NAME[name] for name in QUICK_NAMES)]


@pytest.mark.parametrize(
    "mutant",
    [mutant if mutant in DEFAULT_MUTANTS else pytest.param(mutant, marks=pytest.mark.soak) for mutant in ALL_MUTANTS],
    ids=lambda mutant: f"{mutant.name} ({mutant.broken})",
)
def test_a_mutant_is_detected(mutant: Mutant) -> None:
    others = []
    with mutant.patch():
        for seed in range(mutant.first_seed, mutant.first_seed + MOST_SEEDS):
            try:
                simulate(seed, settings=mutant.settings)
            except Violation as error:
                if mutant.is_detected_by(str(error)):
                    return
                others.append(str(error).splitlines()[0])
    pytest.fail(f"not noticed in {MOST_SEEDS} seeds; other violations: {others}")


@pytest.mark.suite("short")
@pytest.mark.parametrize("mutant", ALL_MUTANTS, ids=lambda mutant: mutant.name)
def test_the_code_that_a_mutant_patches_exists(mutant: Mutant) -> None:
    """Patching raises AttributeError if the target was renamed."""
    with mutant.patch():
        pass


@pytest.mark.suite("short")
def test_every_guard_has_a_mutant_and_is_documented() -> None:
    names = {name for name, _ in inspect.getmembers(guards, inspect.isfunction)}
    assert {mutant.name for mutant in GUARD_MUTANTS} == names
    page = (Path(__file__).parents[2] / "docs" / "consensus.md").read_text()
    assert {name for name in names if f"| `{name}` |" in page} == names


def test_a_violation_says_how_to_run_its_seed_again() -> None:
    mutant = next(mutant for mutant in GENERAL_MUTANTS if mutant.name == "fires early")
    with mutant.patch(), pytest.raises(Violation) as caught:
        simulate(1, settings=mutant.settings)
    text = str(caught.value)
    assert text.startswith("seed 1, commit ")
    assert "python -m tests.sim --seed 1" in text
    assert "1 starts" in text, "the trace is missing"
