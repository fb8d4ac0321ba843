"""In any mix of features, no node stops or diverges, no tick runs twice, and no work or row is stuck."""

from contextlib import closing
from pathlib import Path

import pytest

from tests.soak import seeds
from tests.unit.state.support.mixed_days import MixedDay


@pytest.mark.parametrize("seed", seeds(2, 40))
def test_a_random_mixed_workload_keeps_all_invariants(tmp_path: Path, seed: int) -> None:
    with closing(MixedDay(tmp_path, seed)) as day:
        day.run(300)
