"""A node that is far behind in applying the log leaves the leadership to a current one, if that can have it."""

from contextlib import ExitStack
from pathlib import Path
from unittest import mock

import pytest

from raftsched.raft.apply_lag import ApplyLag
from raftsched.raft.elections import Elections
from raftsched.raft.leadership_transfer import LeadershipTransfer
from tests.sim.lagging_nodes import SCENARIOS, LaggingCluster, Scenario, run_lagging
from tests.sim.world.timeline import Violation

_NO_OWN_BACKLOG = mock.patch.object(ApplyLag, "has_backlog", False)
_NO_LAGGING_PEERS = mock.patch.object(ApplyLag, "on_report")
_NO_HANDOVER = mock.patch.object(LeadershipTransfer, "on_report")
_ENDLESS_WAIT = mock.patch.object(Elections, "_favour_current_nodes", return_value=1.0)
# By name: the patches, the scenario that detects them, and its violation.
MUTANTS = {
    "elects any node": ((_NO_OWN_BACKLOG, _NO_LAGGING_PEERS), LaggingCluster.crash, "takes the lead"),
    "transfers to any node": ((_NO_LAGGING_PEERS,), LaggingCluster.drain, "no current node leads"),
    "leads on while behind": ((_NO_HANDOVER,), LaggingCluster.longest_log, "no current node leads"),
    "waits for ever": ((_ENDLESS_WAIT,), LaggingCluster.all_behind, "no liveness"),
}


@pytest.mark.parametrize("seed", [pytest.param(n, marks=() if n < 5 else pytest.mark.soak) for n in range(3, 23)])
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_right_node_leads_in_time(tmp_path: Path, scenario: Scenario, seed: int) -> None:
    run_lagging(scenario, seed, tmp_path)


@pytest.mark.parametrize("scenario", [LaggingCluster.crash, LaggingCluster.drain])
def test_current_nodes_keep_the_lead_from_one_that_ignores_its_backlog(tmp_path: Path, scenario: Scenario) -> None:
    """So does a node of the previous release."""
    with _NO_OWN_BACKLOG:
        for seed in (1, 2, 3):
            run_lagging(scenario, seed, tmp_path / str(seed))


@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_is_detected(tmp_path: Path, name: str) -> None:
    patches, scenario, violation = MUTANTS[name]

    def run_seeds() -> None:
        for seed in range(1, 13):
            run_lagging(scenario, seed, tmp_path / str(seed))

    with ExitStack() as stack:
        for patch in patches:
            stack.enter_context(patch)
        with pytest.raises(Violation, match=violation):
            run_seeds()
