"""Nodes crash, lose power and fetch snapshots amid a merge of the jobs' heads, and all checks still pass."""

from collections import Counter
from unittest import mock

import pytest

from raftsched.store.jobs import head_log, job_table
from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import Settings, simulate
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import Violation

SETTINGS = Settings(
    fault_s=90,
    plan=FaultPlan(("crashes", "power", "disks"), every_s=(1.0, 6.0)),
    log_keep_entries=16,
    client_pause_s=(0.1, 1.0),
    verify_every_ms=25_000,
    has_tiny_head_log=True,
)


def test_nodes_crash_between_the_slices_of_a_lap(monkeypatch: pytest.MonkeyPatch) -> None:
    crash, crashes = SimNode.crash, Counter[bool]()

    def counting(node: SimNode, *, loses_power: bool = False) -> None:
        if node.is_up and (log := job_table.log_of(node.live.machine._context.writer)):
            crashes[loses_power] += log._position % head_log._LAP > 0
        crash(node, loses_power=loses_power)

    monkeypatch.setattr(SimNode, "crash", counting)
    simulate(1, settings=SETTINGS)
    assert crashes[False] > 0
    assert crashes[True] > 0


def test_a_merge_that_writes_no_page_is_noticed() -> None:
    with mock.patch.object(head_log, "_write_pages"), pytest.raises(Violation):
        simulate(1, settings=SETTINGS)
