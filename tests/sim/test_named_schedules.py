"""Named schedules pass their checks under faults and through an upgrade, and the checks detect mutants."""

from dataclasses import replace

import pytest

from raftsched.state.commands import pause
from raftsched.state.commands.named_schedules import batch, rerouting, stopping
from raftsched.state.rules.occurrences import skipped
from raftsched.store.jobs import schedule_records
from tests.sim.faults.plan import FaultPlan
from tests.sim.runner import for_schedules
from tests.sim.simulation import Settings, has_counted, simulate
from tests.sim.world.timeline import Violation

SETTINGS = for_schedules(Settings(fault_s=10.0, workers=2, plan=FaultPlan(("crashes",), every_s=(2.0, 6.0))))
CALLS = ("batches", "repeats", "removals by prefix", "refreshes", "changes of queue")


def test_schedules_are_changed_while_nodes_crash() -> None:
    summary = simulate(2, settings=replace(SETTINGS, fault_s=60.0), is_enough=has_counted(*CALLS)).summary
    assert all(f"'{call}'" in summary for call in CALLS)


def test_schedules_of_the_previous_release_go_through_the_upgrade() -> None:
    settings = replace(
        SETTINGS, fault_s=60.0, clients=1, workers=1, client_pause_s=(0.05, 0.5), upgrade_share=0.01, plan=FaultPlan(())
    )
    calls = ("changes of queue", "batches", "repeats")
    summary = simulate(1, settings=settings, is_enough=has_counted(*calls)).summary
    assert all(f"'{call}'" in summary for call in calls)


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1, 7))
def test_schedules_survive_all_faults(seed: int) -> None:
    simulate(seed, settings=for_schedules(Settings.drawn(seed, fault_s=45.0, mixed=seed % 2 == 0)))


@pytest.mark.soak
@pytest.mark.parametrize(
    ("owner", "name", "violation"),
    [
        (batch._Batch, "_find_repeat", "a confirmed change is undone|has another result|leased after the removal"),
        (stopping, "stop_runs", "leased after|still its dead letter"),
        (rerouting, "move_runs", "in a queue that|no liveness"),
        (pause, "skips_missed_ticks", "although it was paused"),
        (skipped, "record", "has lost, repeated or moved a tick"),
        (schedule_records, "forget", "has the record of a named schedule|the groups of named schedules count"),
    ],
)
def test_a_rule_that_is_switched_off_is_detected(
    owner: object, name: str, violation: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner, name, lambda *_: None)
    settings = replace(SETTINGS, fault_s=25.0, clients=3, plan=FaultPlan(()))
    with pytest.raises(Violation, match=violation):
        [simulate(seed, settings=settings) for seed in range(1, 7)]
