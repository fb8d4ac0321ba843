"""While a majority and a worker can talk, sends resume within 5 s, and that worker's jobs are not stopped."""

from pathlib import Path
from unittest import mock

import pytest

from tests.sim.faults.plan import FaultPlan
from tests.sim.half_dead_links import FAULTS, run_half_dead_links
from tests.sim.simulation import Settings, simulate
from tests.sim.world.timeline import Violation
from tests.soak import seeds


@pytest.mark.parametrize("seed", seeds(1, 12, first=1))
@pytest.mark.parametrize("fault", FAULTS)
def test_the_cluster_stays_available(tmp_path: Path, fault: str, seed: int) -> None:
    run_half_dead_links(fault, seed, tmp_path)


def test_a_seed_also_decides_what_the_sdks_workers_do(tmp_path_factory: pytest.TempPathFactory) -> None:
    first, second = (run_half_dead_links("lossy_leader", 1, tmp_path_factory.mktemp("run")) for _ in range(2))
    assert first == second


@pytest.mark.parametrize(
    ("fault", "remedy", "replacement", "violation"),
    [
        ("lossy_leader", "node.links.LinkWatch.sample", lambda *_: None, "leader has stayed|no send was accepted"),
        ("dead_link_between_followers", "node.reports.PeerNotes.note_own_links", lambda *_: False, "finds no problem"),
        pytest.param(
            "results_never_arrive",
            "client.worker.stalled_reports.ReportWatch.on_renewed",
            lambda *_: False,
            "elsewhere",
            marks=pytest.mark.soak,
        ),
        ("late_requests", "api.calls.answers._record", mock.AsyncMock(), "undone a later call"),
    ],
)
def test_each_fault_is_noticed_without_its_remedy(
    tmp_path_factory: pytest.TempPathFactory, fault: str, remedy: str, replacement: object, violation: str
) -> None:
    def run(seed: int) -> None:
        run_half_dead_links(fault, seed, tmp_path_factory.mktemp("run"))

    # In about half of the seeds, an ordinary election happens to replace a lossy leader in time.
    with mock.patch(f"raftsched.{remedy}", replacement), pytest.raises(Violation, match=violation):  # noqa: PT012
        for seed in range(1, 13):
            run(seed)
    run(seed)


@pytest.mark.parametrize("seed", seeds(1, 12, first=1))
def test_lost_packets_break_no_promise(seed: int) -> None:
    plan = FaultPlan(groups=("lose_packets", "drop_large_packets", "crashes", "leaders"))
    simulate(seed, settings=Settings(nodes=3 if seed % 2 else 5, fault_s=30, plan=plan))
