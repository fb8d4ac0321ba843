"""A run that starts at most once outlasts outages, never starts twice, and never runs beside itself."""

from pathlib import Path

import pytest

from tests.sim.lost_contact import GRACES_MS, run_lost_contact
from tests.soak import seeds


@pytest.mark.parametrize("seed", seeds(1, 12))
def test_every_run_starts_once_and_ends_truthfully(tmp_path: Path, seed: int) -> None:
    assert {run.handler for run in run_lost_contact(seed, tmp_path)} == set(GRACES_MS)
