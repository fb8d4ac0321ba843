"""The SDK's workers keep their long jobs when the leader freezes soon after a frozen follower has resumed."""

from pathlib import Path

import pytest

from tests.sim.freezes import run_freezes


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1, 22))
def test_no_long_job_starts_again(tmp_path: Path, seed: int) -> None:
    run_freezes(seed, tmp_path)
