"""The SDK's workers keep their long jobs when the leader freezes soon after a frozen follower has resumed."""

from pathlib import Path

import pytest

from tests.sim.freezes import run_freezes


# With seed 84, workers replace their streams just as a slow cluster has elected its new leader.
@pytest.mark.parametrize("seed", [pytest.param(n, marks=() if n == 84 else pytest.mark.soak) for n in range(79, 100)])
def test_no_long_job_starts_again(tmp_path: Path, seed: int) -> None:
    run_freezes(seed, tmp_path)
