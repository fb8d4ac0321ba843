"""Every tick of a long outage is accounted for, whatever happens right after it."""

import pytest

from tests.sim.runner import for_outages
from tests.sim.simulation import Settings, simulate


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 15))])
def test_no_tick_is_lost_in_outages_amid_other_faults(seed: int) -> None:
    outcome = simulate(seed, settings=for_outages(Settings.drawn(seed, fault_s=30)))
    assert not outcome.summary.startswith("0 outages")
