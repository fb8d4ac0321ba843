"""Claimed starts follow their outcomes, tell whether the work had begun, and last for the session's grace time."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from tests.sim.mutants import claim_mutants
from tests.sim.own_starts import run_own_starts
from tests.sim.world.timeline import Violation
from tests.soak import seeds


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_claims_are_ordered_truthful_and_kept(tmp_path: Path, seed: int) -> None:
    assert run_own_starts(seed, tmp_path)["later starts"]


@pytest.mark.soak
@pytest.mark.parametrize(
    ("mutant", "text"),
    [
        (claim_mutants.lists_no_outcomes, "is stored without the outcome"),
        (claim_mutants.stores_no_start_record, "got had_begun=False"),
        (claim_mutants.shortens_the_grace_time, "is lost within its grace time"),
    ],
)
def test_a_mutant_is_detected(tmp_path: Path, mutant: Callable[[], AbstractContextManager[object]], text: str) -> None:
    def run_seeds() -> None:
        for seed in range(12):
            (directory := tmp_path / str(seed)).mkdir()
            run_own_starts(seed, directory)

    with mutant(), pytest.raises(Violation, match=text):
        run_seeds()
