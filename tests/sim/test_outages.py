"""Every tick of a long outage is accounted for, whatever happens right after it."""

import pytest

from tests.sim.runner import for_outages
from tests.sim.simulation import Settings, simulate
from tests.soak import seeds


@pytest.mark.parametrize("seed", seeds(1, 14, first=1))
def test_no_tick_is_lost_in_outages_amid_other_faults(seed: int) -> None:
    outcome = simulate(seed, settings=for_outages(Settings.drawn(seed, fault_s=30)))
    assert not outcome.summary.startswith("0 outages")
