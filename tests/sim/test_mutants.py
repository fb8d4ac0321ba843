"""The simulator finds what it is for: each known fault, put back, is noticed within a few seeds."""

import inspect
from pathlib import Path

import pytest

from raftsched.raft import guards
from tests.sim.mutants.general_mutants import BUGS, Bug
from tests.sim.mutants.raft_mutants import GUARD_BUGS, RAFT_BUGS
from tests.sim.mutants.schedule_mutants import SCHEDULE_BUGS
from tests.sim.simulation import simulate
from tests.sim.world.timeline import Violation

# Most are caught by the first; those that need a rare coincidence by one of so many.
MOST_SEEDS = 12
ALL_BUGS = [*BUGS, *RAFT_BUGS, *SCHEDULE_BUGS]
# All bugs together take minutes, so the default tests look for those of Raft and a sample of the others.
USUAL_BUGS = [*BUGS[::4], *RAFT_BUGS, *SCHEDULE_BUGS[::4]]


@pytest.mark.parametrize(
    "bug",
    [bug if bug in USUAL_BUGS else pytest.param(bug, marks=pytest.mark.soak) for bug in ALL_BUGS],
    ids=lambda bug: f"{bug.broken}: {bug.name}",
)
def test_a_known_fault_is_noticed(bug: Bug) -> None:
    others = []
    with bug.planted():
        for seed in range(bug.first_seed, bug.first_seed + MOST_SEEDS):
            try:
                simulate(seed, settings=bug.settings)
            except Violation as error:
                if bug.is_shown_by(str(error)):
                    return
                others.append(str(error).splitlines()[0])
    pytest.fail(f"not noticed in {MOST_SEEDS} seeds; other violations: {others}")


@pytest.mark.parametrize("bug", ALL_BUGS, ids=lambda bug: bug.name)
def test_the_code_that_a_bug_replaces_exists(bug: Bug) -> None:
    """Planting raises AttributeError after a rename."""
    with bug.planted():
        pass


def test_every_guard_is_taken_out_and_documented() -> None:
    names = {name for name, _ in inspect.getmembers(guards, inspect.isfunction)}
    assert {bug.name for bug in GUARD_BUGS} == names
    page = (Path(__file__).parents[2] / "docs" / "consensus.md").read_text()
    assert {name for name in names if f"| `{name}` |" in page} == names


def test_a_violation_says_how_to_run_its_seed_again() -> None:
    bug = next(bug for bug in BUGS if bug.name == "fires early")
    with bug.planted(), pytest.raises(Violation) as caught:
        simulate(1, settings=bug.settings)
    text = str(caught.value)
    assert text.startswith("seed 1, commit ")
    assert "python -m tests.sim --seed 1" in text
    assert "1 starts" in text, "the trace is missing"
